package dev.holdfast;

import java.util.List;
import java.util.Objects;
import java.util.function.Consumer;

/** Owns locks and ephemeral keys. It is renewed in the background until it is closed or lost. */
public final class Session implements AutoCloseable {
    private final Lease lease;

    Session(Lease lease) {
        this.lease = lease;
    }

    /** Returns the session's id. */
    public String id() {
        return lease.id;
    }

    /** Returns whether it is alive. This reads the local lease and the clock, and sends no request. */
    public boolean isAlive() {
        synchronized (lease.locks) {
            lease.checkTime();
            return lease.loss.reason() == null;
        }
    }

    /** Calls back once when it is lost or closed, or soon if it has been. Each callback has a thread of its own. */
    public void onLost(Consumer<LossReason> callback) {
        Objects.requireNonNull(callback);
        synchronized (lease.locks) {
            lease.checkTime();
            lease.loss.listen(callback);
        }
    }

    /**
     * Ends its locks and waits, and gives its blocks up to 5 s to return. It then ends the session, which frees its locks and
     * deletes its ephemeral keys. The lock delay applies to every handle that has not been released.
     *
     * <p>The session is left to expire if a block still runs, or if the cluster does not respond within 5 s.
     */
    @Override
    public void close() {
        Closing.close(lease.locks, List.of(lease));
    }

    Lease leaseIn(Locks locks) {
        if (lease.locks != locks) {
            throw new IllegalArgumentException("the session belongs to another client");
        }
        return lease;
    }

    @Override
    public String toString() {
        return "the session " + id();
    }
}
