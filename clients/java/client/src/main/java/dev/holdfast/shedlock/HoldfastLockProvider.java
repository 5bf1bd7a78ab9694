package dev.holdfast.shedlock;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LockHandle;
import dev.holdfast.LockLostException;
import dev.holdfast.LockOptions;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * Gives ShedLock its locks. It never waits. A job is skipped only if another holder has the lock; an outage throws.
 *
 * <p>{@code lockAtLeastFor} is the lock's minimum hold. At {@code lockAtMostFor} it expires, whether its holder is alive or dead.
 * That time is also its TTL, within 1 s to 1 h. These jobs never check their lock, so a shorter TTL would let a brief partition
 * start a second run.
 */
public final class HoldfastLockProvider implements ExtensibleLockProvider {
    /**
     * The {@code lockAtMostFor} of a job that keeps its lock for as long as it runs, with a TTL of 10 min. ShedLock has no value
     * for "none", and another provider takes this one for 10 min.
     */
    public static final String WHILE_RUNNING = "PT10M0.000000001S";

    private static final System.Logger LOGGER = System.getLogger("dev.holdfast");
    private static final Duration NO_LIMIT = Duration.parse(WHILE_RUNNING);
    private static final Duration TTL_MIN = Duration.ofSeconds(1);
    private static final Duration TTL_MAX = Duration.ofHours(1);

    /** A {@code lockAtLeastFor} below this must not make every run late. */
    private static final Duration USUAL_CALL_MAX = Duration.ofSeconds(1);

    private final Holdfast holdfast;
    private final Duration ttlMax;

    /** Creates a provider for the locks in a client's namespace. */
    public HoldfastLockProvider(Holdfast holdfast) {
        this(holdfast, TTL_MAX);
    }

    /**
     * Creates a provider with a lower limit for the TTL. A dead holder's lock is then free sooner, but a job that is cut off from
     * the cluster for that long may overlap with its next run.
     */
    public HoldfastLockProvider(Holdfast holdfast, Duration ttlMax) {
        // This checks the range.
        LockOptions.defaults().ttl(ttlMax);
        this.holdfast = Objects.requireNonNull(holdfast);
        this.ttlMax = ttlMax;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        Duration atMost = configuration.getLockAtMostFor();
        Duration ttl = Collections.min(List.of(Collections.max(List.of(atMost, TTL_MIN)), ttlMax));
        LockOptions options = LockOptions.defaults()
                .ttl(ttl)
                .expireAtMaxHold()
                .minHold(configuration.getLockAtLeastFor())
                .scoped();
        if (!atMost.equals(NO_LIMIT)) {
            options = options.maxHold(atMost);
        }
        long startedAt = System.nanoTime();
        try {
            Optional<LockHandle> handle = holdfast.tryLock(configuration.getName(), options);
            handle.ifPresent(held -> rejectIfLate(
                    held, Duration.ofNanos(System.nanoTime() - startedAt), configuration.getLockAtLeastFor()));
            return handle.map(JobLock::new);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException(
                    "interrupted while acquiring the lock \"" + configuration.getName() + "\"", e);
        }
    }

    /** While a call is retried, another replica can run the job, and its minimum hold can end. This run would then be the second. */
    private static void rejectIfLate(LockHandle handle, Duration took, Duration atLeast) {
        if (!atLeast.isZero() && took.compareTo(atLeast) > 0 && took.compareTo(USUAL_CALL_MAX) > 0) {
            new JobLock(handle).unlock();
            throw new IllegalStateException("this run is skipped, because another replica may have done it: acquiring "
                    + handle + " took " + took.toMillis() + " ms, which is longer than lockAtLeastFor");
        }
    }

    /**
     * This does not extend {@code AbstractSimpleLock}, which becomes invalid after an extension that has failed. ShedLock's own
     * {@code unlock} would then throw, and leave the claim behind.
     */
    private record JobLock(LockHandle handle) implements SimpleLock {
        /** ShedLock calls this in a {@code finally} block, where an exception would hide that of the job. */
        @Override
        public void unlock() {
            try {
                handle.close();
            } catch (LockLostException e) {
                LOGGER.log(Level.WARNING, "a job has outlived its lock: " + e.getMessage());
            }
        }

        @Override
        public Optional<SimpleLock> extend(Duration lockAtMostFor, Duration lockAtLeastFor) {
            if (lockAtLeastFor.compareTo(lockAtMostFor) > 0) {
                throw new IllegalArgumentException("lockAtLeastFor is longer than lockAtMostFor for " + handle);
            }
            try {
                handle.resetMaxHold(lockAtMostFor);
                if (!lockAtLeastFor.isZero()) {
                    handle.extendMinHold(lockAtLeastFor);
                }
                return Optional.of(this);
            } catch (HoldfastException e) {
                if (handle.isHeld()) {
                    throw e;
                }
                return Optional.empty();
            }
        }
    }
}
