package dev.holdfast;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/**
 * The changes of some keys, in order and without gaps or duplicates. Once it has connected, it resumes after any outage. It has
 * a thread and a connection until it is closed or fails.
 */
public final class Watch implements AutoCloseable {
    private final Transport transport;
    private final WatchStream stream;
    private final Thread thread;
    private final Runnable closer = this::close;

    private WatchEvent pending;
    /** After an event, the stream reads no further, and does not reconnect, until the program asks for the next. */
    private boolean isWanted;

    private Failure failure;

    Watch(Transport transport, WatchStream stream) {
        this.transport = transport;
        this.stream = stream;
        thread = transport.threads().create("watch", this::run);
        transport.addCloser(closer);
        thread.start();
    }

    /**
     * Waits for the next event.
     *
     * @throws HoldfastException if the watch has ended. After the code {@code revision-compacted} or {@code history-changed},
     *     discard what you derived from it, and start a new one.
     */
    public WatchEvent next() throws InterruptedException {
        return poll(Duration.ofNanos(Clock.NEVER)).orElseThrow();
    }

    /** Works like {@link #next}, but returns nothing after a time. */
    public synchronized Optional<WatchEvent> poll(Duration timeout) throws InterruptedException {
        long until = Clock.now() + Clock.nanos(timeout);
        while (pending == null && failure == null && Clock.now() < until) {
            askForNext();
            TimeUnit.NANOSECONDS.timedWait(this, until - Clock.now());
        }
        if (pending == null && failure != null) {
            throw failure.toException();
        }
        askForNext();
        Optional<WatchEvent> event = Optional.ofNullable(pending);
        pending = null;
        return event;
    }

    private void askForNext() {
        if (pending == null && !isWanted) {
            isWanted = true;
            notifyAll();
        }
    }

    /** Ends the watch. A thread that waits for an event fails with the code {@code closed}. */
    @Override
    public void close() {
        synchronized (this) {
            pending = null;
            end(Failure.of(Failure.CLOSED, "the watch is closed"));
        }
        thread.interrupt();
        stream.hangUp();
    }

    private void run() {
        try {
            stream.run(this::offer);
        } catch (InterruptedException closed) {
            Thread.currentThread().interrupt();
        } catch (HoldfastException e) {
            end(e.failure());
        } finally {
            end(Failure.invalidResponse("the watch has failed"));
        }
    }

    private synchronized void offer(WatchEvent event) throws InterruptedException {
        pending = failure == null ? event : null;
        isWanted = false;
        notifyAll();
        while (!isWanted) {
            wait();
        }
    }

    private synchronized void end(Failure why) {
        if (failure == null) {
            failure = why;
        }
        transport.removeCloser(closer);
        notifyAll();
    }
}
