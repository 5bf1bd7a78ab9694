package dev.holdfast;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Makes attempts until one has a definite result or the time is up (C2). It has no thread of its own: it advances when an
 * attempt ends, and on one alarm.
 */
final class Call {
    private static final int IN_FLIGHT_MAX = 12;
    /** One endpoint may be a load balancer, where each new connection can lead to another node. */
    private static final int ROUND_MIN = 3;

    private static final long BACKOFF_MIN = 50 * Clock.MILLISECOND;
    /** A node that lags waits this long for the revision at which a stream starts. */
    private static final long STREAM_START = 5 * Clock.SECOND;
    /** These rejections hold for all attempts with one idempotency key. Others may be made without a look at its record. */
    private static final Set<String> SETTLED =
            Set.of("revision-mismatch", "stale-token", "session-not-found", "session-expired");

    private final Transport transport;
    private final Request request;
    private final long deadline;
    private final CompletableFuture<Outcome> done = new CompletableFuture<>();
    private final List<Attempt> inFlight = new ArrayList<>();

    /** The route of the next attempt, and its time. */
    private Route route;

    private long nextAt;
    private Future<?> alarm;
    private int attempts;
    private int failures;
    private int faultsOfSettings;
    private boolean isUncertain;
    private Failure last = Failure.noResponse("no endpoint has responded in time", null);
    private Outcome result;

    Call(Transport transport, Request request) {
        this.transport = transport;
        this.request = request;
        route = transport.preferred();
        deadline = Clock.now() + (request.timeout == 0 ? transport.timeout() : request.timeout) + request.restOfWait();
    }

    /** Returns the pause after this many earlier pauses. */
    static long backoff(int pauses) {
        return withJitter(Math.min(BACKOFF_MIN << Math.min(pauses, 5), Clock.SECOND));
    }

    private static long withJitter(long pause) {
        return pause + ThreadLocalRandom.current().nextLong(pause / 4 + 1);
    }

    /** It never completes exceptionally. */
    CompletableFuture<Outcome> done() {
        return done;
    }

    boolean isCleanUp() {
        return request.isCleanUp;
    }

    void start() {
        advance(() -> {});
    }

    /** Ends the call unless it has ended, and returns its outcome. */
    Outcome cancel(Failure why) {
        return advance(() -> giveUp(why));
    }

    /** Waits for the outcome. An interrupt cancels the call. */
    Outcome await() throws InterruptedException {
        try {
            return done.get();
        } catch (InterruptedException e) {
            Outcome outcome = cancel(Failure.of("interrupted", "the thread was interrupted"));
            if (outcome.response() != null && outcome.response().stream() != null) {
                outcome.response().stream().close();
            }
            throw e;
        } catch (ExecutionException e) {
            throw new IllegalStateException(e);
        }
    }

    /** Handles an event and all that is due. The outcome is published outside the monitor, because that runs other code. */
    private Outcome advance(Runnable event) {
        Outcome outcome;
        synchronized (this) {
            if (result == null) {
                event.run();
                handleDue();
            }
            outcome = result;
        }
        if (outcome != null) {
            done.complete(outcome);
        }
        return outcome;
    }

    private void handleDue() {
        long now = Clock.now();
        for (Attempt attempt : List.copyOf(inFlight)) {
            if (now >= attempt.timeoutAt()) {
                ended(attempt, Outcome.none(attempt.route(), "no response in time", attempt.abort(), null));
            }
        }
        if (result == null && now >= deadline) {
            giveUp(last.with(Failure.Kind.OUTAGE));
        }
        if (result == null && Clock.now() >= nextAt) {
            launchOrHedge(now);
        }
        if (alarm != null) {
            alarm.cancel(false);
        }
        if (result == null) {
            long firstTimeout =
                    inFlight.stream().mapToLong(Attempt::timeoutAt).min().orElse(deadline);
            alarm = transport.threads().at(Math.min(Math.min(deadline, firstTimeout), nextAt), this::start);
        }
    }

    /** A frozen node accepts requests and never responds, and a lease has no time for several timeouts. */
    private void launchOrHedge(long now) {
        nextAt = now + request.restOfWait() + request.hedge;
        if (inFlight.size() == IN_FLIGHT_MAX || inFlight.stream().anyMatch(Attempt::isArriving)) {
            return;
        }
        inFlight.forEach(overdue -> transport.failed(overdue.route()));
        long timeout = transport.attemptTimeout() + request.restOfWait() + (request.isStream ? STREAM_START : 0);
        Attempt attempt = new Attempt(transport, request, route, attempts == 0, now + timeout);
        attempts++;
        inFlight.add(attempt);
        route = transport.after(route);
        transport.threads().workers().execute(() -> {
            Outcome outcome = attempt.run();
            advance(() -> ended(attempt, outcome));
        });
    }

    private void ended(Attempt attempt, Outcome outcome) {
        if (!inFlight.remove(attempt)) {
            return;
        }
        if (!goesOnAfter(outcome)) {
            transport.responded(attempt.route());
            isUncertain |= abortAll();
            result = outcome.failure() == null ? outcome : Outcome.finalFailure(forAllAttempts(outcome.failure()));
            return;
        }
        last = outcome.failure();
        isUncertain |= outcome.mayBeApplied();
        transport.failed(attempt.route());
        if (inFlight.isEmpty()) {
            planRetry(attempt.route(), outcome);
        }
    }

    private boolean goesOnAfter(Outcome outcome) {
        Failure failure = outcome.failure();
        if (failure == null || request.isOptional && (failure.is("overloaded") || failure.status() == 429)) {
            return false;
        }
        return outcome.mayRetry() || request.isPersistent && failure.is(Failure.UNAUTHENTICATED);
    }

    private void planRetry(Route failed, Outcome outcome) {
        int round = Math.max(transport.routeCount(), ROUND_MIN);
        failures++;
        if (last.kind() == Failure.Kind.MISCONFIGURED) {
            faultsOfSettings++;
        } else if (!failed.isProxied() || last.status() != 0) {
            // A proxy that does not lead to the endpoint says nothing about it.
            faultsOfSettings = 0;
        }
        if (faultsOfSettings >= round && !request.isPersistent) {
            giveUp(last);
            return;
        }
        long asked = outcome.retryAfter();
        long pause =
                Math.min(asked > 0 ? withJitter(asked) : backoff(Math.max(failures / round - 1, 0)), request.pauseMax);
        boolean isShed = last.status() == 429;
        route = isShed ? failed : transport.after(failed);
        nextAt = Clock.now() + (isShed || failures % round == 0 ? pause : 0);
    }

    /** Makes a final error describe all attempts of the call. */
    private Failure forAllAttempts(Failure failure) {
        if (request.isRead()) {
            return failure.with(Applied.NO);
        }
        boolean isSettled = request.headers.containsKey("Idempotency-Key") && SETTLED.contains(failure.code());
        return isUncertain && failure.applied() == Applied.NO && !isSettled ? failure.with(Applied.UNKNOWN) : failure;
    }

    private void giveUp(Failure why) {
        isUncertain |= abortAll();
        boolean mayBeApplied = (isUncertain || request.continues) && !request.isRead();
        result = Outcome.finalFailure(why.with(mayBeApplied ? Applied.UNKNOWN : Applied.NO));
    }

    /** Returns whether one of them may have been sent. */
    private boolean abortAll() {
        boolean wasSent = false;
        for (Attempt attempt : inFlight) {
            wasSent |= attempt.abort();
        }
        inFlight.clear();
        return wasSent;
    }
}
