package dev.holdfast;

import java.util.List;

/** The keys with a prefix, all read at one revision. */
public final class Listing {
    private final List<Item> items;
    private final long revision;

    Listing(List<Item> items, long revision) {
        this.items = List.copyOf(items);
        this.revision = revision;
    }

    /** Returns the items in the order of their keys. */
    public List<Item> items() {
        return items;
    }

    /** Returns the revision at which they were read. */
    public long revision() {
        return revision;
    }
}
