package dev.holdfast;

import java.util.Set;

/** The result of an attempt or a call: a response of a node with a 2xx, or a failure. */
record Outcome(Response response, Failure failure, boolean mayRetry) {
    /** They reject the request itself, so a retry is useless even if a proxy has sent them. */
    private static final Set<Integer> TOO_LARGE = Set.of(413, 414, 431);

    static Outcome finalFailure(Failure failure) {
        return new Outcome(null, failure, false);
    }

    /** Returns the outcome of an attempt without a response of a node. A proxy may have forwarded its request. */
    static Outcome none(Route route, String why, boolean wasSent, Throwable cause) {
        Failure failure =
                Failure.noResponse(route.endpoint() + ": " + why, cause).with(wasSent ? Applied.UNKNOWN : Applied.NO);
        return new Outcome(
                null, Tls.isFaultOfSettings(cause) ? failure.with(Failure.Kind.MISCONFIGURED) : failure, true);
    }

    /** Decides what a complete response means for its call (C2). */
    static Outcome of(Response response) {
        int status = response.status();
        boolean namesCluster = !response.clusterId().isEmpty();
        if (status / 100 == 2 && namesCluster) {
            return new Outcome(response, null, false);
        }
        Json problem = response.json();
        boolean isProblem =
                !problem.get("code").text().isEmpty() && problem.get("status").number() == status;
        // Other servers have errors with a code and a status too.
        if (isProblem && (namesCluster || problem.get("applied").exists())) {
            return ofProblem(response, problem);
        }
        if (TOO_LARGE.contains(status)) {
            return finalFailure(Failure.invalidResponse(
                    response.route().endpoint() + ": status " + status + ": the request is too large"));
        }
        if (namesCluster && status < 500) {
            return finalFailure(Failure.invalidResponse("status " + status + " without a problem document"));
        }
        return none(response.route(), "status " + status + " from a proxy or another server", true, null);
    }

    private static Outcome ofProblem(Response response, Json problem) {
        Failure failure = Failure.ofProblem(problem);
        int status = response.status();
        boolean isRetryable = problem.get("retryable").isTrue();
        if (failure.applied() == Applied.YES) {
            return finalFailure(failure);
        }
        if (failure.applied() == Applied.UNKNOWN || status == 504 || failure.is("idempotency-in-flight")) {
            Json replayable = problem.get("replayable");
            return new Outcome(
                    response, failure.with(Applied.UNKNOWN), replayable.exists() ? replayable.isTrue() : isRetryable);
        }
        return new Outcome(response, failure, isRetryable && (status == 429 || status >= 500 && status != 507));
    }

    /** Returns the pause for which the node has asked, or 0. */
    long retryAfter() {
        long millis = failure.problem().get("retry_after_ms").number();
        String seconds = response == null ? "" : response.header("Retry-After");
        if (millis == 0 && seconds.matches("\\d{1,6}")) {
            millis = Long.parseLong(seconds) * 1_000;
        }
        return Math.min(millis, 60_000) * Clock.MILLISECOND;
    }

    boolean mayBeApplied() {
        return failure == null || failure.applied() != Applied.NO;
    }

    Response orThrow() {
        if (failure != null) {
            throw failure.toException();
        }
        return response;
    }
}
