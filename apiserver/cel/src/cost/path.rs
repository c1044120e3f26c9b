//! Paths from a variable into its schema, by which the cost estimate looks up sizes.
//!
//! Whether kube-apiserver accepts a CRD depends on two peculiarities of its paths, so both are reproduced here:
//!
//! - The first step is never looked at. An element of a computed list, such as `self.split(':')[0]`, has the one step `@items`
//!   and therefore the size of `self`.
//! - Paths are Go slices whose capacity doubles, so paths that extend one parent of 3, 5, 6, 7, … steps share their next step, and
//!   the last one written wins. In `self.a.all(x, x.b.all(y, x.c > 0))` the inner loop is counted with the size of `x.c`.

use crate::schema::Shape;

/// The first step of a path that starts at a variable of the environment.
pub(super) const VARIABLE: &str = "@variable";

/// A handle to a path in [`Paths`]. The default is the empty path.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Path {
    buffer: usize,
    len: usize,
}

/// The steps of all paths of one estimate.
#[derive(Debug, Default)]
pub(super) struct Paths<'e>(Vec<Vec<&'e str>>);

impl<'e> Paths<'e> {
    fn steps(&self, path: Path) -> &[&'e str] {
        self.0.get(path.buffer).map_or(&[], |buffer| &buffer[..path.len])
    }

    /// Extends a path by one step.
    pub(super) fn child(&mut self, parent: Path, step: &'e str) -> Path {
        let Path { mut buffer, len } = parent;
        if len == 0 || len.is_power_of_two() {
            buffer = self.0.len();
            self.0.push(self.steps(parent).to_vec());
        }
        match self.0[buffer].get_mut(len) {
            Some(shared) => *shared = step,
            None => self.0[buffer].push(step),
        }
        Path { buffer, len: len + 1 }
    }

    /// The largest size that `shape` allows for the value at `path` followed by `more`.
    pub(super) fn size_max(&self, shape: &Shape, path: Path, more: &[&str]) -> Option<u64> {
        let (first, rest) = self.steps(path).split_first()?;
        // Device selectors have an estimator of their own, which does look at the first step.
        if shape.is_device() && *first != VARIABLE {
            return None;
        }
        shape.at(&[rest, more].concat())
    }
}
