//! Damages each file of a stopped member, starts it three times, and puts the file back.
//!
//! Every start must serve all acknowledged data, or refuse with the file's name and leave the directory as it was.
//! `FAIRLEAD_PROOF` runs every kind of damage on every file; otherwise the kinds take turns.

mod member;
