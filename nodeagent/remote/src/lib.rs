//! A runtime behind a CRI socket, such as containerd.
