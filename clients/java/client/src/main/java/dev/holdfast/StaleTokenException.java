package dev.holdfast;

/** The lock that guards a write is no longer held with that fencing token. */
public final class StaleTokenException extends HoldfastException {
    private static final long serialVersionUID = 1L;

    StaleTokenException(Failure failure) {
        super(failure);
    }
}
