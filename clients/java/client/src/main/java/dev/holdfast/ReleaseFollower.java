package dev.holdfast;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Follows releases with reports that each wait for another one. It goes on while the program applies a release. */
final class ReleaseFollower implements Follower {
    private static final long PROBATION_PERIOD = Clock.SECOND;

    private final Transport transport;
    private final List<String> prefixes;
    private final LiveOptions options;
    private final Reporter reporter;
    private final Inbox inbox;
    private final ConfigCache cache;

    /** It exists while the assigned release is provisional. */
    private Probation probation;

    private boolean hasDelivered;

    ReleaseFollower(
            Transport transport,
            List<String> prefixes,
            LiveOptions options,
            Reporter reporter,
            Inbox inbox,
            ConfigCache cache) {
        this.transport = transport;
        this.prefixes = prefixes;
        this.options = options;
        this.reporter = reporter;
        this.inbox = inbox;
        this.cache = cache;
    }

    @Override
    public void follow() throws InterruptedException {
        long wait = 0;
        while (true) {
            CompletableFuture<Void> outdated = reporter.nextChange();
            // Each report of a provisional release is evidence of health, so it needs a check that has just passed.
            boolean isWell = probation == null || reporter.isInEffect() && probation.passes(reporter);
            Call call = transport.start(reporter.report(isWell, wait));
            outdated.thenRunAsync(
                    () -> call.cancel(Failure.closed()), transport.threads().timer());
            Outcome outcome = call.await();
            if (outcome.failure() == null || !outdated.isDone()) {
                receive(outcome.orThrow().jsonWith("revision"), outdated);
            }
            wait = period();
        }
    }

    @Override
    public void stop() {
        // An interrupt ends all its waits.
    }

    private long period() {
        return probation == null ? Reporter.PERIOD : PROBATION_PERIOD;
    }

    private void receive(Json assignment, CompletableFuture<Void> outdated) throws InterruptedException {
        long revision = assignment.get("revision").number();
        boolean isNew = assignment.get("release").exists();
        boolean isProvisional = assignment.get("provisional").isTrue();
        cache.assigned(revision, isProvisional);
        if (revision == 0) {
            probation = null;
            reporter.received(0);
            receiveNone(outdated);
            return;
        }
        inbox.followerWorks();
        if (isNew && hasDelivered && options.isOnce && !reporter.hasFailed()) {
            // The node responds at once for as long as it has another release.
            pause(outdated, Reporter.PERIOD);
            return;
        }
        if (!isProvisional) {
            probation = null;
        } else if (probation == null || isNew) {
            probation = new Probation(options, transport.threads());
            if (reporter.isInEffect()) {
                // A release that breaks a healthy program at once must have its failures counted.
                probation.passes();
            }
        }
        if (isNew) {
            Config config = Config.of(assignment.get("release"));
            hasDelivered = true;
            reporter.received(revision);
            inbox.put(() -> config, isProvisional);
            // Replacing a report that waits would close its connection.
            pause(outdated, PROBATION_PERIOD);
        } else if (reporter.hasFailed() && !isProvisional) {
            inbox.fail(Failure.of(Failure.CONFIG_UNUSABLE, "the rejected release is the current one"));
        }
    }

    private void receiveNone(CompletableFuture<Void> outdated) throws InterruptedException {
        if (!options.allowsEmpty) {
            throw Failure.of(Failure.CONFIG_UNUSABLE, "no release of \"" + lastPrefix() + "\" has been rolled out")
                    .toException();
        }
        inbox.followerWorks();
        if (!hasDelivered) {
            hasDelivered = true;
            inbox.put(() -> new Config(0, null, prefixes, List.of()), false);
        }
        pause(outdated, PROBATION_PERIOD);
    }

    private String lastPrefix() {
        return prefixes.get(prefixes.size() - 1);
    }

    private static void pause(CompletableFuture<Void> outdated, long time) throws InterruptedException {
        CountDownLatch changed = new CountDownLatch(1);
        outdated.thenRun(changed::countDown);
        changed.await(time, TimeUnit.NANOSECONDS);
    }
}
