//! The limit on open files of this process and its children.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Raises the soft limit on open files to the hard limit. Children inherit it.
pub fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails, a test that needs thousands of connections reports its own error.
    let _ = setrlimit(Resource::Nofile, limit);
}
