package dev.holdfast;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;

/** A held lock that the program releases itself. Any thread may do that, and an interrupt does not stop it. */
public sealed class LockHandle extends HeldLock implements AutoCloseable permits Leadership {
    private static final long CLOSE_TIMEOUT = 5 * Clock.SECOND;

    private final AtomicBoolean isClosed = new AtomicBoolean();

    LockHandle(Claim claim) {
        super(claim);
    }

    /**
     * Releases the lock. It waits up to 5 s for the cluster, and only logs a failure of that request: the work is done, and the
     * lock becomes free anyway. Only the first call has an effect.
     *
     * @throws LockLostException if the lock was lost before
     */
    @Override
    public void close() {
        if (!isClosed.getAndSet(true)) {
            CompletableFuture<Failure> released = locks.release(claim);
            if (!Threads.await(released, Clock.now() + CLOSE_TIMEOUT)) {
                Threads.warn("the cluster has not confirmed the release of " + this + " yet");
            } else if (released.join() != null) {
                Threads.warn("cannot release " + this + ": " + released.join());
            }
            throwIfLost();
        }
    }

    /**
     * Works like {@link #close}, but waits for the whole call, and throws its failure. The client then keeps
     * trying, or lets the lock expire.
     *
     * @throws LockLostException if the lock was lost before
     */
    public void release() {
        if (!isClosed.getAndSet(true)) {
            CompletableFuture<Failure> released = locks.release(claim);
            Threads.await(released, Clock.NEVER);
            throwIfLost();
            if (released.join() != null) {
                throw released.join().toException();
            }
        }
    }

    private void throwIfLost() {
        if (lossReason().orElseThrow() != LossReason.RELEASED) {
            check();
        }
    }
}
