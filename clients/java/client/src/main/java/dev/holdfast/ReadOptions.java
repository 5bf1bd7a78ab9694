package dev.holdfast;

/** The consistency of a read. */
public final class ReadOptions {
    private static final ReadOptions LINEARIZABLE = new ReadOptions(null, null);

    private final String consistency;
    private final Long revision;

    private ReadOptions(String consistency, Long revision) {
        this.consistency = consistency;
        this.revision = revision;
    }

    /** Sees every write that was acknowledged before the read began. */
    public static ReadOptions defaults() {
        return LINEARIZABLE;
    }

    /** Reads the local state of a node, which works without a quorum. */
    public static ReadOptions stale() {
        return new ReadOptions("stale", null);
    }

    /** Reads the state as of an earlier revision. */
    public static ReadOptions atRevision(long revision) {
        return new ReadOptions(null, revision);
    }

    /** A cursor pins the revision by itself. */
    Request applyTo(Request request, String cursor) {
        return request.query("consistency", consistency)
                .query("at_revision", cursor == null ? revision : null)
                .query("cursor", cursor);
    }
}
