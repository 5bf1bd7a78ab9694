package dev.holdfast;

/** A lock is no longer held, so the work under it may have overlapped with the next holder's. */
public final class LockLostException extends HoldfastException {
    private static final long serialVersionUID = 1L;

    private final LossReason reason;

    LockLostException(Object subject, LossReason reason) {
        super(Failure.of("lock-lost", subject + " is not held: " + reason.description())
                .with(Applied.UNKNOWN));
        this.reason = reason;
    }

    /** Returns why the lock has ended. */
    public LossReason reason() {
        return reason;
    }
}
