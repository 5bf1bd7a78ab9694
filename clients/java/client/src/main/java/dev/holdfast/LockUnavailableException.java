package dev.holdfast;

/** Another holder had the lock for the whole wait. The code is {@code wait-timeout}, or {@code lock-held} without a wait. */
public final class LockUnavailableException extends HoldfastException {
    private static final long serialVersionUID = 1L;

    LockUnavailableException(Failure failure) {
        super(failure);
    }
}
