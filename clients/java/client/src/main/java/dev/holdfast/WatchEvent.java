package dev.holdfast;

import java.util.List;

/** The initial state of a watch, or all its changes in one revision. */
public final class WatchEvent {
    private final long revision;
    private final String position;
    private final boolean isInitial;
    private final List<Change> changes;

    WatchEvent(long revision, String position, boolean isInitial, List<Change> changes) {
        this.revision = revision;
        this.position = position;
        this.isInitial = isInitial;
        this.changes = List.copyOf(changes);
    }

    /** Returns the revision of the state or the changes. */
    public long revision() {
        return revision;
    }

    /** Returns a text that can be saved, for {@link Holdfast#watchAfter}. */
    public String position() {
        return position;
    }

    /** Returns whether this is the initial state, which has a write for each key that exists. */
    public boolean isInitial() {
        return isInitial;
    }

    /** Returns the changes. */
    public List<Change> changes() {
        return changes;
    }
}
