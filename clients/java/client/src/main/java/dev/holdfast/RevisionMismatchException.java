package dev.holdfast;

/** A conditional write has found the key at another revision. */
public final class RevisionMismatchException extends HoldfastException {
    private static final long serialVersionUID = 1L;

    RevisionMismatchException(Failure failure) {
        super(failure);
    }
}
