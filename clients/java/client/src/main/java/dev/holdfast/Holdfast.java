package dev.holdfast;

import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * A client of one cluster, and the namespace that its calls use. It fails over between endpoints, retries a request only if
 * that cannot apply it twice, renews locks in the background, and resumes watches. One client is enough for a program.
 *
 * <pre>{@code
 * try (Holdfast holdfast = Holdfast.connect()) {
 *     holdfast.withLock("nightly", lock -> holdfast.put("report/status", "ready", WriteOptions.guardedBy(lock)));
 * }
 * }</pre>
 *
 * <p>An interrupt cancels a wait with {@link InterruptedException}. It fails any other call with the code {@code interrupted},
 * and stays set. It never stops a release. The client's threads are daemons, and it has no shutdown hook.
 */
public final class Holdfast implements AutoCloseable {
    private final Transport transport;
    private final Locks locks;
    private final Namespace namespace;
    private final Keys keys;

    Holdfast(Transport transport, Locks locks, Namespace namespace) {
        this.transport = transport;
        this.locks = locks;
        this.namespace = namespace;
        keys = new Keys(transport, namespace);
    }

    /**
     * Returns a client with the settings of the {@code HOLDFAST_*} variables and of the pod's volume. It sends no request.
     *
     * @throws IllegalArgumentException if there is no endpoint, or a setting is unusable
     */
    public static Holdfast connect() {
        return builder().connect();
    }

    /** Returns a builder for a client with other settings. */
    public static HoldfastBuilder builder() {
        return new HoldfastBuilder();
    }

    /** Returns the namespace of its locks and keys. */
    public String namespace() {
        return namespace.name();
    }

    /** Returns a client for another namespace. It shares everything else with this one, and closing either closes both. */
    public Holdfast inNamespace(String name) {
        return new Holdfast(transport, locks, new Namespace(name));
    }

    /** Works like {@link #withLock(String, LockOptions, LockedWork)} with the default options. */
    public <E extends Exception> void withLock(String name, LockedWork<E> work) throws E, InterruptedException {
        withLock(name, LockOptions.defaults(), work);
    }

    /**
     * Runs work as a <em>block</em>: it acquires a lock, and releases it when the work returns or throws.
     *
     * @throws LockLostException if the lock was lost during the work. If the work throws too, its exception has this one as
     *     suppressed.
     * @throws LockUnavailableException if the wait has a limit, and that has passed
     * @throws DeadlockException if the calling thread is in a block with a lock that the wait depends on
     */
    public <E extends Exception> void withLock(String name, LockOptions options, LockedWork<E> work)
            throws E, InterruptedException {
        try (LockHandle handle = lock(name, options.scoped())) {
            work.run(new HeldLock(handle.claim));
        }
    }

    /** Works like {@link #withLock(String, LockOptions, LockedWork)}, and returns the result of the work. */
    public <T, E extends Exception> T callWithLock(String name, LockOptions options, LockedFunction<T, E> work)
            throws E, InterruptedException {
        try (LockHandle handle = lock(name, options.scoped())) {
            return work.apply(new HeldLock(handle.claim));
        }
    }

    /** Works like {@link #lock(String, LockOptions)} with the default options. */
    public LockHandle lock(String name) throws InterruptedException {
        return lock(name, LockOptions.defaults());
    }

    /**
     * Acquires a lock, and renews it until it is released or lost. The wait outlasts an outage. Locks are not reentrant.
     *
     * @throws LockUnavailableException if the wait has a limit, and that has passed
     */
    public LockHandle lock(String name, LockOptions options) throws InterruptedException {
        return new LockHandle(new Acquisition(locks, Target.single(namespace, false, name, options), options).run());
    }

    /** Works like {@link #tryLock(String, LockOptions)} with the default options. */
    public Optional<LockHandle> tryLock(String name) throws InterruptedException {
        return tryLock(name, LockOptions.defaults());
    }

    /** Acquires a lock unless another holder has it. It waits only if the options say so. An outage throws. */
    public Optional<LockHandle> tryLock(String name, LockOptions options) throws InterruptedException {
        try {
            return Optional.of(lock(name, options.maxWait == null ? options.maxWait(Duration.ZERO) : options));
        } catch (LockUnavailableException e) {
            return Optional.empty();
        }
    }

    /** Acquires several locks atomically, each in its own mode. They are also lost and released together. */
    public LockHandle lockSet(Map<String, LockMode> modes, LockOptions options) throws InterruptedException {
        return new LockHandle(new Acquisition(locks, Target.set(namespace, modes, options), options).run());
    }

    /** Waits until this candidate is elected. Otherwise it works like {@link #lock(String, LockOptions)}. */
    public Leadership campaign(String election, LockOptions options) throws InterruptedException {
        return new Leadership(new Acquisition(locks, Target.single(namespace, true, election, options), options).run());
    }

    /** Returns the leader of an election. */
    public Optional<Leader> leader(String election) {
        Json view = transport
                .send(new Request("GET", namespace.path("elections", election)))
                .jsonWith("name");
        return view.get("leader").exists() ? Optional.of(new Leader(view)) : Optional.empty();
    }

    /** Creates a session. */
    public Session session(SessionOptions options) {
        return new Session(locks.openSession(options));
    }

    /** Reads a key. The read sees every write that was acknowledged before it began. */
    public Optional<Item> get(String key) {
        return get(key, ReadOptions.defaults());
    }

    /** Reads a key with another consistency. */
    public Optional<Item> get(String key, ReadOptions options) {
        return keys.get(key, options);
    }

    /** Reads all keys with a prefix at one revision. */
    public Listing list(String prefix) {
        return list(prefix, ReadOptions.defaults());
    }

    /** Reads all keys with a prefix with another consistency. */
    public Listing list(String prefix, ReadOptions options) {
        return keys.list(prefix, options);
    }

    /** Writes plain text, and returns the key's new revision. */
    public long put(String key, String value) {
        return put(key, value, WriteOptions.defaults());
    }

    /** Writes text, and returns the key's new revision. */
    public long put(String key, String value, WriteOptions options) {
        return keys.put(key, Names.utf8(value), Item.TEXT, options);
    }

    /** Writes bytes, and returns the key's new revision. */
    public long put(String key, byte[] value, WriteOptions options) {
        return keys.put(key, value.clone(), "application/octet-stream", options);
    }

    /** Deletes a key, if it exists. */
    public void delete(String key) {
        delete(key, WriteOptions.defaults());
    }

    /** Deletes a key under a condition. */
    public void delete(String key, WriteOptions options) {
        keys.delete(key, options);
    }

    /** Runs a transaction. A false condition is not an error. */
    public TxnResult txn(Txn txn) {
        return txn(txn, WriteOptions.defaults());
    }

    /** Runs a transaction with a guard, a message or an idempotency key. */
    public TxnResult txn(Txn txn, WriteOptions options) {
        return keys.txn(txn, options);
    }

    /** Watches the keys with a prefix. The first event has their current state. */
    public Watch watch(String prefix) {
        return new Watch(transport, new WatchStream(transport, namespace, "prefix", List.of(prefix), null));
    }

    /** Watches one key. The first event has its current state. */
    public Watch watchKey(String key) {
        return new Watch(transport, new WatchStream(transport, namespace, "key", List.of(key), null));
    }

    /** Watches the keys with a prefix, from after the {@link WatchEvent#position} of an earlier watch. */
    public Watch watchAfter(String prefix, String position) {
        return new Watch(
                transport,
                new WatchStream(transport, namespace, "prefix", List.of(prefix), Objects.requireNonNull(position)));
    }

    /**
     * Reads the keys of some prefixes, of which a later one wins, and keeps them up to date. If the listener rejects a release
     * that is being rolled out, the call waits for its withdrawal and the current release.
     *
     * @throws HoldfastException with the code {@code config-unusable} if a prefix is empty, there is no release, or the listener
     *     has rejected the config
     */
    public LiveConfig liveConfig(List<String> prefixes, LiveOptions options) throws InterruptedException {
        return LiveConfig.start(transport, namespace, prefixes, options);
    }

    /**
     * Checks, without changing anything, that the cluster responds, accepts the credential and has the namespace, and that this
     * client may acquire some locks and campaign in some elections.
     *
     * @throws HoldfastException with the cause if that is not so
     */
    public void checkAccess(Collection<String> lockNames, Collection<String> elections) {
        AccessCheck check = new AccessCheck(transport, namespace);
        check.namespaceExists();
        lockNames.forEach(name -> check.mayAcquire(new LockName(namespace, false, name)));
        elections.forEach(name -> check.mayAcquire(new LockName(namespace, true, name)));
    }

    /** Returns when a node last responded. It sends no request. */
    public Optional<Instant> lastContact() {
        return Optional.ofNullable(transport.lastContact());
    }

    /** Returns false if an attempt has failed or been overdue since a node last responded. It sends no request. */
    public boolean isReachable() {
        return transport.isReachable();
    }

    /**
     * Closes all sessions as {@link Session#close} does, and ends all waits, watches and live configs. It gives blocks up to 5 s
     * to return, and gives up on the cluster after 5 s without a response. The lock of a block that still runs stays until that
     * returns, or until its TTL has passed.
     */
    @Override
    public void close() {
        List<Lease> leases = locks.seal();
        long startedAt = Clock.now();
        Closing.close(locks, leases);
        transport.closeFollowers();
        Closing.finishReleases(locks, startedAt);
        transport.close();
    }

    /** Works like {@link #close}, but releases nothing: sessions keep their claims and ephemeral keys until they expire. */
    public void closeKeepingSessions() {
        Closing.abandon(locks, locks.seal());
        transport.closeFollowers();
        transport.close();
    }
}
