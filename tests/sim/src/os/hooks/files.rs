//! Syncs and free space.

use libc::{c_char, c_int};

use super::status;
use crate::os::{disk, with};

hooks! {
    fn fsync(fd: c_int) -> c_int {
        status(disk::sync(fd).map(|()| 0))
    }

    fn fdatasync(fd: c_int) -> c_int {
        Some(fsync(fd))
    }

    // Preallocation would only cost memory and time.
    fn fallocate(_fd: c_int, _mode: c_int, _offset: i64, _length: i64) -> c_int {
        Some(0)
    }

    fn fallocate64(_fd: c_int, _mode: c_int, _offset: i64, _length: i64) -> c_int {
        Some(0)
    }

    fn statvfs(_path: *const c_char, out: *mut libc::statvfs) -> c_int {
        let free = with(|kernel| kernel.free_bytes());
        out.write_bytes(0, 1);
        let out = &mut *out;
        (out.f_bsize, out.f_frsize, out.f_blocks, out.f_bfree, out.f_bavail) = (1, 1, 128 << 30, free, free);
        Some(0)
    }

    fn statvfs64(path: *const c_char, out: *mut libc::statvfs) -> c_int {
        Some(statvfs(path, out))
    }
}
