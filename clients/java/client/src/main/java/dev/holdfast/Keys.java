package dev.holdfast;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/** Reads and writes the config keys of a namespace. */
record Keys(Transport transport, Namespace namespace) {
    Optional<Item> get(String key, ReadOptions options) {
        try {
            Response response = transport.send(options.applyTo(new Request("GET", namespace.keyPath(key)), null));
            return Optional.of(new Item(key, response.body(), response.header("Content-Type"), revisionOf(response)));
        } catch (HoldfastException e) {
            if (e.failure().is("key-not-found")) {
                return Optional.empty();
            }
            throw e;
        }
    }

    Listing list(String prefix, ReadOptions options) {
        List<Item> items = new ArrayList<>();
        String cursor = null;
        while (true) {
            Request request = new Request("GET", namespace.path("config"))
                    .query("prefix", Objects.requireNonNull(prefix))
                    .query("values", true);
            Json page = transport.send(options.applyTo(request, cursor)).jsonWith("items");
            page.get("items").list().forEach(fields -> items.add(Item.of(fields)));
            cursor = page.get("next_cursor").text();
            if (cursor.isEmpty()) {
                return new Listing(items, page.get("revision").number());
            }
        }
    }

    long put(String key, byte[] value, String defaultType, WriteOptions options) {
        Request request = new Request("PUT", namespace.keyPath(key))
                .header("Content-Type", defaultType)
                .body(value);
        return revisionOf(transport.send(options.applyTo(request)));
    }

    void delete(String key, WriteOptions options) {
        transport.send(options.withoutValue().applyTo(new Request("DELETE", namespace.keyPath(key))));
    }

    TxnResult txn(Txn txn, WriteOptions options) {
        if (options.revision != null) {
            throw new IllegalArgumentException("a transaction compares revisions in its conditions");
        }
        Request request = new Request("POST", namespace.path("txn")).json(txn.fields());
        return new TxnResult(
                transport.send(options.withoutValue().applyTo(request)).jsonWith("succeeded"));
    }

    private static long revisionOf(Response response) {
        // A proxy that compresses the body makes the tag weak.
        String digits = response.header("ETag").replaceAll("^W/|\"", "");
        if (!digits.matches("\\d{1,18}")) {
            throw Failure.invalidResponse("the ETag is not a revision").toException();
        }
        return Long.parseLong(digits);
    }
}
