package dev.holdfast;

/**
 * Work under a lock.
 *
 * @param <E> the exception that it throws
 */
@FunctionalInterface
public interface LockedWork<E extends Exception> {
    /** Does the work. The lock is released when this returns or throws. */
    void run(HeldLock lock) throws E, InterruptedException;
}
