package dev.holdfast;

/**
 * Work under a lock that has a result.
 *
 * @param <T> the result
 * @param <E> the exception that it throws
 */
@FunctionalInterface
public interface LockedFunction<T, E extends Exception> {
    /** Does the work. The lock is released when this returns or throws. */
    T apply(HeldLock lock) throws E, InterruptedException;
}
