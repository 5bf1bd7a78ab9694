package dev.holdfast;

import java.util.Locale;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A configured URL. {@code java.net.URI} would not do, because it rejects a host with an underscore. */
record Endpoint(boolean isSecure, String host, int port, String path) {
    private static final Pattern FORM = Pattern.compile(
            "(?:(?<scheme>(?i:https?))://)?(?<host>\\[[\\p{XDigit}:.]+]|[\\w.-]+)(?::(?<port>\\d{1,5}))?(?<path>/[!-~&&[^?#]]*)?");
    private static final int HTTP_PORT = 80;
    private static final int HTTPS_PORT = 443;
    private static final int PORT_MAX = 65_535;

    static Endpoint parse(String text, boolean isSecureByDefault) {
        if (text.contains("@")) {
            throw new IllegalArgumentException("an endpoint must not contain credentials");
        }
        Matcher parts = FORM.matcher(text.strip());
        if (!parts.matches() || parts.group("port") != null && Integer.parseInt(parts.group("port")) > PORT_MAX) {
            throw new IllegalArgumentException(
                    "the endpoint \"" + text + "\" is not http://host:port, https://host:port or host:port");
        }
        boolean isSecure =
                parts.group("scheme") == null ? isSecureByDefault : "https".equalsIgnoreCase(parts.group("scheme"));
        int defaultPort = isSecure ? HTTPS_PORT : HTTP_PORT;
        return new Endpoint(
                isSecure,
                parts.group("host").replaceAll("[\\[\\]]", "").toLowerCase(Locale.ROOT),
                parts.group("port") == null ? defaultPort : Integer.parseInt(parts.group("port")),
                Objects.requireNonNullElse(parts.group("path"), "").replaceAll("/+$", ""));
    }

    String authority() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }

    @Override
    public String toString() {
        return (isSecure ? "https://" : "http://") + authority() + path;
    }
}
