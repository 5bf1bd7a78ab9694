package dev.holdfast.spring;

/** A setting, a right or the config keeps the application from starting. */
public final class HoldfastStartException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    HoldfastStartException(String task, Exception cause) {
        super("Holdfast cannot " + task + ": " + cause.getMessage(), cause);
    }
}
