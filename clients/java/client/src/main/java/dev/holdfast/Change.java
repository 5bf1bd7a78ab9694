package dev.holdfast;

import java.util.Optional;

/** A write or a deletion of a key. */
public final class Change {
    private final String key;
    private final Item item;

    Change(String key, Item item) {
        this.key = key;
        this.item = item;
    }

    /** Returns the whole key. */
    public String key() {
        return key;
    }

    /** Returns the new version. There is none if the key was deleted, or has expired with its session. */
    public Optional<Item> item() {
        return Optional.ofNullable(item);
    }

    @Override
    public String toString() {
        return (item == null ? "delete " : "put ") + key;
    }
}
