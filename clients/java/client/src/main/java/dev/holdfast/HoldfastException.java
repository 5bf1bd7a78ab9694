package dev.holdfast;

import java.util.Optional;

/** The failure of a call. Invalid arguments and settings throw {@link IllegalArgumentException} instead. */
public class HoldfastException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    private final String code;
    private final int status;
    private final Applied applied;
    private final boolean isTransient;
    private final String problem;
    private final transient Failure failure;

    HoldfastException(Failure failure) {
        super(failure.toString(), failure.cause());
        this.failure = failure;
        code = failure.code();
        status = failure.status();
        applied = failure.applied();
        isTransient = failure.isTransient();
        problem = failure.problem().toString();
    }

    /**
     * Returns the server's error code, such as {@code forbidden}, or one of the client's: {@code unavailable},
     * {@code closed}, {@code interrupted}, {@code lock-lost}, {@code config-unusable} or {@code invalid-response}.
     */
    public String code() {
        return code;
    }

    /** Returns the HTTP status that belongs to the server's code, or 0 for one of the client's. */
    public int status() {
        return status;
    }

    /** Returns whether any attempt of the call took effect. */
    public Applied applied() {
        return applied;
    }

    /** Returns whether the same call may succeed later, as after an outage. */
    public boolean isTransient() {
        return isTransient;
    }

    /** Returns the server's problem document as JSON, with the members that depend on the code. */
    public Optional<String> problem() {
        return problem.isEmpty() ? Optional.empty() : Optional.of(problem);
    }

    Failure failure() {
        return failure;
    }
}
