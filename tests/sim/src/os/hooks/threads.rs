//! Threads, their waits, clocks and entropy.

use std::ptr::null;
use std::sync::LazyLock;
use std::time::Duration;

use libc::{c_int, c_long, c_uint, c_void, pthread_cond_t, pthread_mutex_t, pthread_t, timespec};
use rand::Rng;

use super::status;
use crate::os::scheduler::{Parker, ThreadId, WaitKey, block, end_thread, sleep};
use crate::os::{THREAD, micros, with};

type ThreadMain = extern "C" fn(*mut c_void) -> *mut c_void;

/// A thread leaves the simulation in the last of libc's rounds of destructors, because those of its thread-locals can wake others.
const DESTRUCTOR_ROUNDS: usize = 4;

static EXIT_KEY: LazyLock<libc::pthread_key_t> = LazyLock::new(|| {
    let mut key = 0;
    assert_eq!(unsafe { libc::pthread_key_create(&mut key, Some(on_exit)) }, 0);
    key
});

unsafe extern "C" fn on_exit(round: *mut c_void) {
    if round.addr() < DESTRUCTOR_ROUNDS {
        unsafe { libc::pthread_setspecific(*EXIT_KEY, round.wrapping_byte_add(1)) };
    } else {
        end_thread(unsafe { libc::pthread_self() });
    }
}

struct NewThread((ThreadId, &'static Parker), ThreadMain, *mut c_void);

extern "C" fn run_thread(new: *mut c_void) -> *mut c_void {
    let NewThread((id, parker), main, argument) = *unsafe { Box::from_raw(new.cast()) };
    parker.park();
    unsafe { on_exit(std::ptr::null_mut()) };
    THREAD.set(Some(id));
    main(argument)
}

fn read_clock(clock: c_int) -> Duration {
    with(|kernel| kernel.clock(matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE)))
}

/// Reads a timeout, which is an instant on `clock` if there is one.
unsafe fn timeout(time: *const timespec, clock: Option<c_int>) -> Option<Duration> {
    let time = unsafe { time.as_ref() }.map(|time| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))?;
    Some(time.saturating_sub(clock.map(read_clock).unwrap_or_default()))
}

fn wake(address: usize, limit: usize) -> usize {
    with(|kernel| kernel.wake(WaitKey::Address(address), limit))
}

unsafe fn futex(word: *const u32, operation: c_int, value: u32, time: *const timespec) -> Result<usize, i32> {
    let clock = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => return Ok(wake(word.addr(), value as usize)),
        libc::FUTEX_WAIT => None,
        libc::FUTEX_WAIT_BITSET => Some(libc::CLOCK_MONOTONIC),
        other => panic!("futex operation {other} is not simulated"),
    };
    if unsafe { word.read_volatile() } != value {
        return Err(libc::EAGAIN);
    }
    if block(WaitKey::Address(word.addr()), unsafe { timeout(time, clock) }) {
        Ok(0)
    } else {
        Err(libc::ETIMEDOUT)
    }
}

hooks! {
    fn pthread_create(handle: *mut pthread_t, attributes: *const c_void, main: ThreadMain, argument: *mut c_void) -> c_int {
        with(|kernel| {
            let thread = kernel.add_thread();
            let new = Box::into_raw(Box::new(NewThread(thread, main, argument)));
            assert_eq!(real::pthread_create(handle, attributes, run_thread, new.cast()), 0, "start a thread");
            kernel.scheduler.handles.insert(*handle, thread.0);
        });
        Some(0)
    }

    fn pthread_join(handle: pthread_t, _result: *mut *mut c_void) -> c_int {
        block(WaitKey::Exit(with(|kernel| kernel.scheduler.handles.get(&handle).copied())?), None);
        None
    }

    fn pthread_mutex_lock(mutex: *mut pthread_mutex_t) -> c_int {
        while libc::pthread_mutex_trylock(mutex) != 0 {
            block(WaitKey::Address(mutex.addr()), None);
        }
        Some(0)
    }

    fn pthread_mutex_unlock(mutex: *mut pthread_mutex_t) -> c_int {
        wake(mutex.addr(), usize::MAX);
        None
    }

    fn pthread_cond_clockwait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t, clock: c_int, time: *const timespec) -> c_int {
        pthread_mutex_unlock(mutex);
        let was_woken = block(WaitKey::Address(condition.addr()), timeout(time, Some(clock)));
        pthread_mutex_lock(mutex);
        Some(if was_woken { 0 } else { libc::ETIMEDOUT })
    }

    fn pthread_cond_timedwait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t, time: *const timespec) -> c_int {
        Some(pthread_cond_clockwait(condition, mutex, libc::CLOCK_REALTIME, time))
    }

    fn pthread_cond_wait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t) -> c_int {
        Some(pthread_cond_timedwait(condition, mutex, null()))
    }

    fn pthread_cond_signal(condition: *mut pthread_cond_t) -> c_int {
        wake(condition.addr(), 1);
        Some(0)
    }

    fn pthread_cond_broadcast(condition: *mut pthread_cond_t) -> c_int {
        wake(condition.addr(), usize::MAX);
        Some(0)
    }

    // The original is variadic. On 64-bit Linux, its arguments are passed like these.
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, _e: usize, _f: usize) -> c_long {
        match number {
            libc::SYS_futex => status(futex(a as _, b as _, c as _, d as _)),
            libc::SYS_getrandom => Some(getrandom(a as _, b, 0) as _),
            _ => None,
        }
    }

    fn getrandom(buffer: *mut u8, length: usize, _flags: c_uint) -> isize {
        if 0 < length {
            with(|kernel| kernel.entropy.fill_bytes(std::slice::from_raw_parts_mut(buffer, length)));
        }
        status(Ok(length))
    }

    fn clock_gettime(clock: c_int, out: *mut timespec) -> c_int {
        let time = read_clock(clock);
        *out = timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() };
        Some(0)
    }

    fn gettimeofday(out: *mut libc::timeval, _zone: *mut c_void) -> c_int {
        let time = read_clock(libc::CLOCK_REALTIME);
        *out = libc::timeval { tv_sec: time.as_secs() as _, tv_usec: time.subsec_micros().into() };
        Some(0)
    }

    fn time(out: *mut libc::time_t) -> libc::time_t {
        let seconds = read_clock(libc::CLOCK_REALTIME).as_secs() as _;
        out.as_mut().into_iter().for_each(|out| *out = seconds);
        Some(seconds)
    }

    fn clock_nanosleep(clock: c_int, flags: c_int, time: *const timespec, _left: *mut timespec) -> c_int {
        sleep(timeout(time, (flags == libc::TIMER_ABSTIME).then_some(clock))?);
        Some(0)
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
        Some(clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left))
    }

    fn usleep(time: c_uint) -> c_int {
        sleep(micros(time.into()));
        Some(0)
    }

    fn sched_yield() -> c_int {
        Some(usleep(0))
    }
}
