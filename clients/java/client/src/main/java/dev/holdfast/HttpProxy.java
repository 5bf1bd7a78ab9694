package dev.holdfast;

import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;

/** The HTTP proxy that {@code HTTPS_PROXY} names (C17). Its credentials are a header's value, or null. */
record HttpProxy(Endpoint address, String credentials, List<String> exceptions) {
    /** Returns null unless an HTTP proxy is set. Other programs may need another kind, so that is no error. */
    static HttpProxy fromEnvironment() {
        String url = variables("HTTPS_PROXY", "https_proxy").findFirst().orElse("");
        List<String> exceptions = variables("NO_PROXY", "no_proxy")
                .flatMap(list -> Arrays.stream(list.split(",")))
                .map(entry -> entry.strip().toLowerCase(Locale.ROOT))
                .filter(entry -> !entry.isEmpty())
                .toList();
        String rest = url.replaceFirst("^(?i:http)://", "");
        if (rest.contains("://")) {
            return null;
        }
        int at = rest.lastIndexOf('@');
        try {
            return new HttpProxy(
                    Endpoint.parse(rest.substring(at + 1), false),
                    at < 0 ? null : basic(rest.substring(0, at)),
                    exceptions);
        } catch (IllegalArgumentException notHttp) {
            return null;
        }
    }

    private static Stream<String> variables(String... names) {
        return Arrays.stream(names).map(System::getenv).filter(value -> value != null && !value.isEmpty());
    }

    private static String basic(String userInfo) {
        String pair = userInfo.contains(":") ? userInfo : userInfo + ":";
        String decoded = URLDecoder.decode(pair.replace("+", "%2B"), StandardCharsets.UTF_8);
        return "Basic " + Base64.getEncoder().encodeToString(decoded.getBytes(StandardCharsets.UTF_8));
    }

    boolean appliesTo(Endpoint endpoint) {
        return endpoint.isSecure()
                && exceptions.stream()
                        .noneMatch(entry -> "*".equals(entry) || endpoint.host().endsWith(entry));
    }

    @Override
    public String toString() {
        return address.authority();
    }
}
