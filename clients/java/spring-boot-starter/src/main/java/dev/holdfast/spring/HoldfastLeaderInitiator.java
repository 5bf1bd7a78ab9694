package dev.holdfast.spring;

import dev.holdfast.HeldLock;
import dev.holdfast.Holdfast;
import dev.holdfast.Leadership;
import dev.holdfast.LockLostException;
import dev.holdfast.LockOptions;
import dev.holdfast.LossReason;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.ApplicationEventPublisherAware;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.integration.leader.Candidate;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.event.DefaultLeaderEventPublisher;
import org.springframework.integration.leader.event.LeaderEventPublisher;

/**
 * Campaigns in the election that has the name of a {@link Candidate}'s role, for as long as the application runs. It calls the
 * candidate and publishes Spring Integration's leader events, all in one thread. That thread is interrupted if it is still in
 * {@code onGranted} when the leadership ends. It resigns only after {@code onRevoked} has returned.
 */
public final class HoldfastLeaderInitiator implements SmartLifecycle, ApplicationEventPublisherAware {
    private static final Log LOG = LogFactory.getLog(HoldfastLeaderInitiator.class);
    private static final long RETRY_PAUSE_SECONDS = 1;
    /** That of Spring Integration's own initiator: it starts after the application's components, and stops before them. */
    private static final int PHASE = Integer.MAX_VALUE - 1_000;

    private final Holdfast holdfast;
    private final Candidate candidate;
    private final LockOptions options;
    private final Context context = new CurrentContext();
    private volatile LeaderEventPublisher events = new DefaultLeaderEventPublisher();

    private Thread thread;
    private CompletableFuture<Void> stopped = CompletableFuture.completedFuture(null);
    private boolean isRunning;
    /** It is null from the moment at which a term ends. */
    private Leadership term;
    /** That of the present or the last term. */
    private Leadership latest;
    /** Whether the thread is in a campaign, a term or a pause, which an interrupt ends. It must not reach {@code onRevoked}. */
    private boolean isInterruptible;

    /** Creates an initiator whose leadership has this TTL. */
    public HoldfastLeaderInitiator(Holdfast holdfast, Candidate candidate, Duration ttl) {
        this.holdfast = Objects.requireNonNull(holdfast);
        this.candidate = Objects.requireNonNull(candidate);
        options = LockOptions.defaults().ttl(ttl).scoped();
    }

    /** Returns the context, whose {@code isLeader} reads the lease and the clock at each call. */
    public Context getContext() {
        return context;
    }

    /** Returns the present leadership, with its fencing token. */
    public synchronized Optional<HeldLock> leadership() {
        return Optional.<HeldLock>ofNullable(term).filter(HeldLock::isHeld);
    }

    @Override
    public void setApplicationEventPublisher(ApplicationEventPublisher publisher) {
        events = new DefaultLeaderEventPublisher(publisher);
    }

    @Override
    public int getPhase() {
        return PHASE;
    }

    @Override
    public synchronized boolean isRunning() {
        return isRunning;
    }

    @Override
    public synchronized void start() {
        if (!isRunning) {
            isRunning = true;
            // A thread that is still in onRevoked goes on by itself.
            if (thread == null) {
                stopped = new CompletableFuture<>();
                thread = new Thread(this::run, "holdfast-leader-" + candidate.getRole());
                thread.setDaemon(true);
                thread.start();
            }
        }
    }

    @Override
    public void stop() {
        stop(() -> {});
    }

    @Override
    public synchronized void stop(Runnable callback) {
        isRunning = false;
        term = null;
        interrupt();
        // The wait is for the resignation. A listener that ends the application after a loss, or in this thread, would
        // wait for itself.
        boolean isLost = latest != null
                && latest.lossReason()
                        .filter(reason -> reason != LossReason.RELEASED)
                        .isPresent();
        if (isLost || thread == Thread.currentThread()) {
            callback.run();
        } else {
            stopped.thenRun(callback);
        }
    }

    private void interrupt() {
        if (isInterruptible) {
            thread.interrupt();
        }
    }

    private synchronized void end(Leadership ended) {
        if (term != null && term == ended) {
            term = null;
            interrupt();
        }
    }

    private void run() {
        boolean hasFailed = false;
        while (goesOn()) {
            try {
                if (hasFailed) {
                    TimeUnit.SECONDS.sleep(RETRY_PAUSE_SECONDS);
                }
                hasFailed = false;
                try (Leadership won = holdfast.campaign(candidate.getRole(), options)) {
                    lead(won);
                }
            } catch (InterruptedException e) {
                LOG.debug("The campaign for '" + candidate.getRole() + "' was stopped");
            } catch (LockLostException e) {
                LOG.warn("Lost the leadership: " + e.getMessage());
            } catch (RuntimeException | LinkageError | AssertionError e) {
                LOG.error("The campaign or the leadership of '" + candidate.getRole() + "' has failed", e);
                hasFailed = true;
            }
        }
    }

    private synchronized boolean goesOn() {
        Thread.interrupted();
        isInterruptible = isRunning;
        if (!isRunning) {
            thread = null;
            stopped.complete(null);
        }
        return isRunning;
    }

    private void lead(Leadership won) {
        synchronized (this) {
            if (!isRunning) {
                return;
            }
            term = won;
            latest = won;
        }
        won.onLost(reason -> end(won));
        try {
            events.publishOnGranted(this, context, candidate.getRole());
            candidate.onGranted(context);
            awaitEnd();
        } catch (InterruptedException e) {
            LOG.debug("The term of '" + candidate.getRole() + "' has ended");
        } catch (RuntimeException e) {
            // A listener can only wrap the interrupt that ends its term.
            if (!(NestedExceptionUtils.getMostSpecificCause(e) instanceof InterruptedException)) {
                throw e;
            }
        } finally {
            revoke();
        }
    }

    /** The candidate may have swallowed the interrupt. */
    private synchronized void awaitEnd() throws InterruptedException {
        while (term != null) {
            wait();
        }
    }

    private void revoke() {
        synchronized (this) {
            term = null;
            isInterruptible = false;
            Thread.interrupted();
        }
        try {
            candidate.onRevoked(context);
        } finally {
            events.publishOnRevoked(this, context, candidate.getRole());
        }
    }

    private final class CurrentContext implements Context {
        @Override
        public boolean isLeader() {
            return leadership().isPresent();
        }

        @Override
        public void yield() {
            synchronized (HoldfastLeaderInitiator.this) {
                end(term);
            }
        }

        @Override
        public String getRole() {
            return candidate.getRole();
        }

        @Override
        public String toString() {
            return "the role " + getRole() + (isLeader() ? ", as its leader" : "");
        }
    }

    String role() {
        return candidate.getRole();
    }
}
