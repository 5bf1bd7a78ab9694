package dev.holdfast;

import java.util.Arrays;

/**
 * The reason why an attempt or a call has failed. It becomes an exception only in the caller's thread, for the sake of the
 * stack trace. The status is 0 unless the code is one of the server's.
 */
record Failure(String code, int status, String message, Applied applied, Kind kind, Json problem, Throwable cause) {
    static final String UNAVAILABLE = "unavailable";
    static final String CLOSED = "closed";
    static final String LOCK_HELD = "lock-held";
    static final String WAIT_TIMEOUT = "wait-timeout";
    static final String WOULD_DEADLOCK = "would-deadlock";
    static final String CLAIM_ENDED = "claim-ended";
    static final String UNAUTHENTICATED = "unauthenticated";
    static final String FORBIDDEN = "forbidden";
    static final String CONFIG_UNUSABLE = "config-unusable";

    /** The way in which a call has ended. */
    enum Kind {
        /** With a response that settles it, or by a decision of the client. */
        DEFINITE,
        /** Without such a response in time. */
        OUTAGE,
        /** With a fault of the settings at every endpoint. */
        MISCONFIGURED
    }

    static Failure of(String code, String message) {
        return new Failure(code, 0, message, Applied.NO, Kind.DEFINITE, Json.ABSENT, null);
    }

    /** Returns an error that the server would have given. */
    static Failure rejection(String code, String message) {
        return new Failure(
                code, WAIT_TIMEOUT.equals(code) ? 408 : 409, message, Applied.NO, Kind.DEFINITE, Json.ABSENT, null);
    }

    static Failure closed() {
        return of(CLOSED, "the client is closed");
    }

    static Failure invalidResponse(String message) {
        return of("invalid-response", message).with(Applied.UNKNOWN);
    }

    static Failure noResponse(String message, Throwable cause) {
        return new Failure(UNAVAILABLE, 0, message, Applied.NO, Kind.OUTAGE, Json.ABSENT, cause);
    }

    static Failure ofProblem(Json problem) {
        Applied applied = switch (problem.get("applied").text()) {
            case "no" -> Applied.NO;
            case "yes" -> Applied.YES;
            default -> Applied.UNKNOWN;
        };
        String hint = problem.get("hint").text();
        String message = problem.get("detail").text() + (hint.isEmpty() ? "" : "\n" + hint);
        return new Failure(
                problem.get("code").text(),
                (int) problem.get("status").number(),
                message,
                applied,
                Kind.DEFINITE,
                problem,
                null);
    }

    Failure with(Applied changed) {
        return new Failure(code, status, message, changed, kind, problem, cause);
    }

    Failure with(Kind changed) {
        return new Failure(code, status, message, applied, changed, problem, cause);
    }

    boolean is(String... codes) {
        return Arrays.asList(codes).contains(code);
    }

    boolean isSessionGone() {
        return is("session-not-found", "session-expired");
    }

    /** Returns whether it says that an administrator has ended a claim or a session. */
    boolean isForced() {
        return "forced".equals(problem.get("reason").text());
    }

    /** Returns whether the same call may succeed later. */
    boolean isTransient() {
        return kind == Kind.OUTAGE || problem.get("retryable").isTrue();
    }

    HoldfastException toException() {
        return switch (code) {
            case LOCK_HELD, WAIT_TIMEOUT -> new LockUnavailableException(this);
            case WOULD_DEADLOCK -> new DeadlockException(this);
            case "revision-mismatch" -> new RevisionMismatchException(this);
            case "stale-token" -> new StaleTokenException(this);
            default -> new HoldfastException(this);
        };
    }

    @Override
    public String toString() {
        return code + ": " + message
                + (applied == Applied.UNKNOWN && !is("lock-lost") ? " (the request may have been applied)" : "");
    }
}
