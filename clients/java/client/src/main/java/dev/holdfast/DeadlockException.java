package dev.holdfast;

/** A wait cannot succeed, because it depends on a lock that the caller holds. */
public final class DeadlockException extends HoldfastException {
    private static final long serialVersionUID = 1L;

    DeadlockException(Failure failure) {
        super(failure);
    }
}
