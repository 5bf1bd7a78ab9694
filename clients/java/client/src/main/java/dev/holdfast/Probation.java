package dev.holdfast;

import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** The health checks of one provisional release. */
final class Probation {
    private static final long TIMEOUT_SECONDS = 5;

    private final LiveOptions options;
    private final Threads threads;
    private FutureTask<Void> running;
    private boolean hasPassed;
    /** Makes each error differ from the last, which starts the pause of the rollout again. */
    private int checks;
    /** Counts from the first pass on. Before it, the program may be starting, or be ill for another reason. */
    private int failures;

    Probation(LiveOptions options, Threads threads) {
        this.options = options;
        this.threads = threads;
    }

    /** Runs a check, and returns whether it has passed. */
    boolean passes() throws InterruptedException {
        boolean isWell = run() == null;
        hasPassed |= isWell;
        return isWell;
    }

    /** Works like {@link #passes}, and reports a failure. */
    boolean passes(Reporter reporter) throws InterruptedException {
        String why = run();
        checks++;
        if (why == null) {
            hasPassed = true;
        } else if (hasPassed) {
            failures++;
            Threads.warn("the health check has failed: " + why);
            reporter.unhealthy("unhealthy (" + failures + "x): " + why, failures >= options.healthFailures);
        } else {
            reporter.unhealthy("not healthy yet (" + checks + "x): " + why, false);
        }
        return why == null;
    }

    /** Returns why the check has failed, or null. One that hangs is waited for again, so that threads do not pile up. */
    private String run() throws InterruptedException {
        if (options.health == null) {
            return null;
        }
        if (running == null || running.isDone()) {
            running = new FutureTask<>(() -> {
                options.health.check();
                return null;
            });
            threads.workers().execute(running);
        }
        try {
            running.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            return null;
        } catch (ExecutionException e) {
            return Objects.requireNonNullElse(
                    e.getCause().getMessage(), e.getCause().toString());
        } catch (TimeoutException e) {
            return "no result within " + TIMEOUT_SECONDS + " s";
        }
    }
}
