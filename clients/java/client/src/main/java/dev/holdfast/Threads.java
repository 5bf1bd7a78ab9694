package dev.holdfast;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The threads of a client. All are daemons, start when they are needed, and end when they are idle.
 *
 * <p>The timer's tasks never block, log or call the program. Everything else gets a worker at once, so that nothing
 * queues behind a frozen node, a hung callback or the program's use of the common pool.
 */
final class Threads {
    private static final System.Logger LOGGER = System.getLogger("dev.holdfast");
    private static final long IDLE_SECONDS = 10;
    private static final long IDLE_MILLIS_AFTER_CLOSE = 100;
    private static final AtomicInteger COUNT = new AtomicInteger();

    private final ClassLoader loader = Thread.currentThread().getContextClassLoader();
    private final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, task -> create("timer", task));
    private final ThreadPoolExecutor workers = new ThreadPoolExecutor(
            0,
            Integer.MAX_VALUE,
            IDLE_SECONDS,
            TimeUnit.SECONDS,
            new SynchronousQueue<>(),
            task -> create("worker", task));

    Threads() {
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        timer.allowCoreThreadTimeOut(true);
    }

    /** Returns a thread that has not been started. It inherits no state of the thread that happens to create it. */
    Thread create(String role, Runnable task) {
        Thread thread = new Thread(null, task, "holdfast-" + role + "-" + COUNT.incrementAndGet(), 0, false);
        thread.setDaemon(true);
        thread.setPriority(Thread.NORM_PRIORITY);
        thread.setContextClassLoader(loader);
        return thread;
    }

    Executor timer() {
        return timer;
    }

    /** Runs a task on the timer at a time of {@link Clock}. */
    Future<?> at(long time, Runnable task) {
        return timer.schedule(task, time - Clock.now(), TimeUnit.NANOSECONDS);
    }

    Executor workers() {
        return workers;
    }

    /** Runs a callback of the program. */
    void callBack(Runnable callback) {
        workers.execute(() -> {
            try {
                callback.run();
            } catch (RuntimeException e) {
                LOGGER.log(Level.WARNING, "a callback has failed", e);
            }
        });
    }

    /** Logs without blocking, for the timer and for code that holds a monitor. */
    void warnLater(String message) {
        workers.execute(() -> warn(message));
    }

    static void warn(String message) {
        LOGGER.log(Level.WARNING, Names.printable(message));
    }

    /** Lets the threads end soon. They stay usable, because a lock can still be released after its client was closed. */
    void retire() {
        timer.setKeepAliveTime(IDLE_MILLIS_AFTER_CLOSE, TimeUnit.MILLISECONDS);
        workers.setKeepAliveTime(IDLE_MILLIS_AFTER_CLOSE, TimeUnit.MILLISECONDS);
    }

    /** Waits for a future until a time, and returns whether it is done. An interrupt is kept for later. */
    static boolean await(CompletableFuture<?> future, long until) {
        Semaphore done = new Semaphore(0);
        future.whenComplete((result, error) -> done.release());
        boolean isInterrupted = false;
        while (!future.isDone() && Clock.now() < until) {
            try {
                done.tryAcquire(until - Clock.now(), TimeUnit.NANOSECONDS);
            } catch (InterruptedException e) {
                isInterrupted = true;
            }
        }
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
        return future.isDone();
    }
}
