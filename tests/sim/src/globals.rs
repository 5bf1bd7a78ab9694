//! Keeps the state that libraries share within a process from coupling the nodes, or from depending on memory addresses.

use crate::os::{self, ms, secs};

/// No node runs on it, and its monotonic clock is a day ahead of all others.
const LAST_HOST: os::HostId = os::HOSTS - 1;

pub fn prepare() {
    holdfast_node::front_end::raise_open_files();
    // Sets the origin of all periodic timers to the earliest clock.
    holdfast_runtime::scheduling::next_tick(secs(1));
    // Enough threads that a flush or compaction on a hung disk delays no other.
    let mut env = rocksdb::Env::new().expect("the default environment");
    env.set_high_priority_background_threads(24);
    env.set_low_priority_background_threads(24);
    // The first database starts a timer thread for statistics, which lasts while any is open. It could block on a dead node's
    // mutex, so it gets a process that dies at once.
    os::spawn(LAST_HOST, |process| {
        disable_fair_unlocking();
        let _database = rocksdb::DB::open_default(os::disk::data_dir(process)).expect("create a database");
        os::exit();
    });
    std::thread::sleep(ms(100));
}

/// `parking_lot` hands a mutex to a waiter when a timer has expired, and picks that timer from a table by the mutex's address. It
/// starts all timers anew when the table grows with the number of threads. Grown on [`LAST_HOST`], they never expire.
fn disable_fair_unlocking() {
    // The table then has room for twice as many.
    const THREADS: usize = 700;
    let park = || parking_lot::Condvar::new().wait_for(&mut parking_lot::Mutex::new(()).lock(), ms(1));
    for thread in [(); THREADS].map(|()| std::thread::spawn(park)) {
        thread.join().expect("it does not panic");
    }
}
