package dev.holdfast;

import java.util.HashMap;
import java.util.Map;
import java.util.Optional;

/** The result of a {@link Txn}. */
public final class TxnResult {
    private final boolean succeeded;
    private final long revision;
    private final Map<String, Item> items = new HashMap<>();

    TxnResult(Json view) {
        succeeded = view.get("succeeded").isTrue();
        revision = view.get("revision").number();
        view.get("results").list().stream()
                .map(result -> result.get("get").get("item"))
                .filter(Json::exists)
                .map(Item::of)
                .forEach(item -> items.put(item.key(), item));
    }

    /** Returns whether all conditions were true. */
    public boolean succeeded() {
        return succeeded;
    }

    /** Returns the store's revision after the transaction, which is that of the keys that it wrote. */
    public long revision() {
        return revision;
    }

    /** Returns a key that the transaction has read, if it exists. */
    public Optional<Item> item(String key) {
        return Optional.ofNullable(items.get(key));
    }
}
