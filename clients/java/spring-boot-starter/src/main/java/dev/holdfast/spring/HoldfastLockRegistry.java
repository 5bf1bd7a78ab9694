package dev.holdfast.spring;

import dev.holdfast.HeldLock;
import dev.holdfast.Holdfast;
import dev.holdfast.LockHandle;
import dev.holdfast.LockLostException;
import dev.holdfast.LockOptions;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.util.ClassUtils;

/**
 * Spring Integration's {@link LockRegistry}. Unlike the client's own locks, these are reentrant and belong to a thread. Threads
 * get a lock in the order in which they asked, across all processes.
 *
 * <p>A lock can be lost. Entering it again then throws {@link LockLostException}, and so does its last {@code unlock}. To notice
 * that sooner, or for the fencing token, use {@link #held}.
 */
public final class HoldfastLockRegistry implements LockRegistry {
    private final Holdfast holdfast;
    private final LockOptions options;
    /** It has only the locks that are held. */
    private final Map<Owner, Entry> entries = new ConcurrentHashMap<>();

    private record Owner(String name, Thread thread) {}

    /** Only its owner uses it. */
    private static final class Entry {
        private final LockHandle handle;
        private int depth = 1;

        Entry(LockHandle handle) {
            this.handle = handle;
        }
    }

    /** Creates a registry whose locks have this TTL. */
    public HoldfastLockRegistry(Holdfast holdfast, Duration ttl) {
        this.holdfast = Objects.requireNonNull(holdfast);
        options = LockOptions.defaults().ttl(ttl).scoped();
    }

    /**
     * Returns the lock with a name. It sends no request.
     *
     * @param key a string, a number, an enum or a UUID. The text of another object may differ between processes.
     */
    @Override
    public Lock obtain(Object key) {
        return new NamedLock(nameOf(key));
    }

    /** Returns the grant of a lock that the calling thread has entered, which may have been lost since. */
    public Optional<HeldLock> held(Object key) {
        return Optional.ofNullable(entries.get(new Owner(nameOf(key), Thread.currentThread())))
                .map(entry -> entry.handle);
    }

    private static String nameOf(Object key) {
        if (key instanceof CharSequence || key instanceof Number || key instanceof UUID) {
            return key.toString();
        }
        if (key instanceof Enum<?> constant) {
            return constant.name();
        }
        throw new IllegalArgumentException("the key of a lock must be a string, a number, an enum or a UUID, but it is "
                + ClassUtils.getDescriptiveType(key));
    }

    private final class NamedLock implements Lock {
        private final String name;

        NamedLock(String name) {
            this.name = name;
        }

        @Override
        public void lock() {
            enterUninterruptibly(options.maxWait(ChronoUnit.FOREVER.getDuration()));
        }

        @Override
        public void lockInterruptibly() throws InterruptedException {
            enter(options.maxWait(ChronoUnit.FOREVER.getDuration()));
        }

        @Override
        public boolean tryLock() {
            return enterUninterruptibly(options);
        }

        @Override
        public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
            return enter(options.maxWait(Duration.ofNanos(unit.toNanos(Math.max(time, 0)))));
        }

        @Override
        public void unlock() {
            Owner owner = new Owner(name, Thread.currentThread());
            Entry entry = entries.get(owner);
            if (entry == null) {
                throw new IllegalMonitorStateException("this thread does not hold the lock \"" + name + "\"");
            }
            entry.depth--;
            if (entry.depth == 0) {
                entries.remove(owner);
                entry.handle.close();
            }
        }

        @Override
        public Condition newCondition() {
            throw new UnsupportedOperationException("a distributed lock has no conditions");
        }

        private boolean enterUninterruptibly(LockOptions chosen) {
            boolean isInterrupted = false;
            try {
                while (true) {
                    try {
                        return enter(chosen);
                    } catch (InterruptedException e) {
                        isInterrupted = true;
                    }
                }
            } finally {
                if (isInterrupted) {
                    Thread.currentThread().interrupt();
                }
            }
        }

        private boolean enter(LockOptions chosen) throws InterruptedException {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            Owner owner = new Owner(name, Thread.currentThread());
            Entry entry = entries.get(owner);
            if (entry != null) {
                // LockRegistryLeaderInitiator unlocks after an exception, but not after false.
                entry.handle.check();
                entry.depth++;
                return true;
            }
            Optional<LockHandle> handle = holdfast.tryLock(name, chosen);
            handle.ifPresent(held -> entries.put(owner, new Entry(held)));
            return handle.isPresent();
        }

        @Override
        public String toString() {
            return "the lock \"" + name + "\"";
        }
    }
}
