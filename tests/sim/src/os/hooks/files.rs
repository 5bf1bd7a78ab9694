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

    fn pwrite(fd: c_int, bytes: *const u8, length: usize, offset: i64) -> isize {
        match disk::fitting_bytes(fd, Some(offset as u64), length) {
            Ok(fitting) => Some(real::pwrite(fd, bytes, fitting, offset)),
            full => status(full),
        }
    }

    fn pwrite64(fd: c_int, bytes: *const u8, length: usize, offset: i64) -> isize {
        Some(pwrite(fd, bytes, length, offset))
    }

    fn fallocate(fd: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
        // Preallocation beyond the end of a file would only cost memory and time.
        if mode != 0 {
            return Some(0);
        }
        let fits = disk::fitting_bytes(fd, Some(offset as u64), length as usize) == Ok(length as usize);
        if fits { None } else { status(Err(libc::ENOSPC)) }
    }

    fn fallocate64(fd: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
        Some(fallocate(fd, mode, offset, length))
    }

    fn statvfs(path: *const c_char, out: *mut libc::statvfs) -> c_int {
        let path = std::ffi::CStr::from_ptr(path).to_string_lossy();
        let free = with(|kernel| kernel.free_bytes(std::path::Path::new(&*path)));
        out.write_bytes(0, 1);
        let out = &mut *out;
        out.f_bsize = 1;
        out.f_frsize = 1;
        out.f_blocks = 128 << 30;
        out.f_bfree = free;
        out.f_bavail = free;
        Some(0)
    }

    fn statvfs64(path: *const c_char, out: *mut libc::statvfs) -> c_int {
        Some(statvfs(path, out))
    }
}
