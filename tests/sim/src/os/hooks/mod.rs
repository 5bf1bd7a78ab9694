//! The replacements of libc's functions. The linker prefers a program's own symbols, also for the calls of shared libraries.
//!
//! Each function has the contract of the one that it replaces, and uses its pointers only as that one does.

#![allow(unsafe_code, reason = "these functions are called through the C ABI with raw pointers")]

/// Defines functions of libc, and the originals in a module `real`. The original runs outside the simulation, and if the body
/// returns `None`.
macro_rules! hooks {
    ($(fn $name:ident($($argument:ident: $type:ty),* $(,)?) -> $result:ty $body:block)*) => {
        mod real {
            use std::sync::atomic::{AtomicUsize, Ordering};

            use super::*;

            $(pub(super) unsafe fn $name($($argument: $type),*) -> $result {
                static ADDRESS: AtomicUsize = AtomicUsize::new(0);
                unsafe {
                    if ADDRESS.load(Ordering::Relaxed) == 0 {
                        let found = libc::dlsym(libc::RTLD_NEXT, concat!(stringify!($name), "\0").as_ptr().cast());
                        ADDRESS.store(found as usize, Ordering::Relaxed);
                    }
                    let address = ADDRESS.load(Ordering::Relaxed);
                    std::mem::transmute::<usize, unsafe extern "C" fn($($type),*) -> $result>(address)($($argument),*)
                }
            })*
        }

        $(#[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            unsafe {
                let simulate = || -> Option<$result> { $body };
                crate::os::is_simulated().then(simulate).flatten().unwrap_or_else(|| real::$name($($argument),*))
            }
        })*
    };
}

mod files;
mod sockets;
mod threads;

/// Keeps a thread that is woken from preempting the one that woke it, which is about to block anyway.
pub(super) fn use_batch_scheduling() {
    unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &std::mem::zeroed()) };
}

/// Converts a result to libc's convention: -1 and `errno` for an error.
fn status<T: TryFrom<isize>>(result: Result<usize, i32>) -> Option<T> {
    if let Err(error) = result {
        unsafe { *libc::__errno_location() = error };
    }
    result.map_or(-1, |value| value as isize).try_into().ok()
}
