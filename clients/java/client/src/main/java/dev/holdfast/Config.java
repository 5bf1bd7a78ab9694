package dev.holdfast;

import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;

/** The keys of one or more prefixes at one revision, merged as layers. It is immutable. */
public final class Config {
    private final long revision;
    private final String release;
    private final List<String> prefixes;
    private final List<Item> all;
    private final SortedMap<String, Item> items = new TreeMap<>();

    Config(long revision, String release, List<String> prefixes, List<Item> all) {
        this.revision = revision;
        this.release = release;
        this.prefixes = prefixes;
        this.all = all;
        prefixes.forEach(this::addLayer);
    }

    /** Reads a release as the server encodes it, or the result of {@link #fields}. */
    static Config of(Json fields) {
        return new Config(
                fields.get("revision").number(),
                fields.get("name").exists() ? fields.get("name").text() : null,
                fields.get("prefixes").list().stream().map(Json::text).toList(),
                fields.get("items").list().stream().map(Item::of).toList());
    }

    Map<String, Object> fields() {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("revision", revision);
        fields.put("name", release);
        fields.put("prefixes", prefixes);
        fields.put("items", all.stream().map(Item::fields).toList());
        return fields;
    }

    /**
     * A key belongs to its longest prefix. It replaces what earlier prefixes have at, above or below its name, except that an
     * empty map leaves the keys below it.
     */
    private void addLayer(String prefix) {
        Map<String, Item> layer = new HashMap<>();
        for (Item item : all) {
            if (item.key().startsWith(prefix)
                    && prefixes.stream()
                            .noneMatch(other -> other.length() > prefix.length()
                                    && item.key().startsWith(other))) {
                String name = item.key().substring(prefix.length());
                if (below(name).isEmpty() || !"{}".equals(item.text())) {
                    layer.put(name, item);
                }
            }
        }
        for (String name : layer.keySet()) {
            below(name).clear();
            for (int slash = name.indexOf('/'); slash >= 0; slash = name.indexOf('/', slash + 1)) {
                items.remove(name.substring(0, slash));
            }
        }
        items.putAll(layer);
    }

    private SortedMap<String, Item> below(String name) {
        return items.subMap(name + '/', name + (char) ('/' + 1));
    }

    long keyCount(String prefix) {
        return all.stream().filter(item -> item.key().startsWith(prefix)).count();
    }

    /** Returns the revision of the keys or of the release. */
    public long revision() {
        return revision;
    }

    /** Returns the name of the release, if it is one. */
    public Optional<String> release() {
        return Optional.ofNullable(release);
    }

    /** Returns the prefixes of the layers. A later one overrides an earlier one. */
    public List<String> prefixes() {
        return prefixes;
    }

    /** Returns the items by their names, which are their keys without the prefix. */
    public Map<String, Item> items() {
        return Collections.unmodifiableMap(items);
    }

    /** Returns the value with a name as text. */
    public Optional<String> text(String name) {
        return Optional.ofNullable(items.get(name)).map(Item::text);
    }

    @Override
    public String toString() {
        return (release == null ? "revision " + revision : "the release " + release) + " of " + prefixes;
    }
}
