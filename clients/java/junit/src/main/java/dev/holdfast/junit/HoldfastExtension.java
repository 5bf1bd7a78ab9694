package dev.holdfast.junit;

import dev.holdfast.Holdfast;
import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;

/**
 * Gives each test class an empty namespace on a real node. A parameter of the type {@link Holdfast} or {@link HoldfastServer}
 * leads to it, and so do the system properties {@code holdfast.endpoint} and {@code holdfast.namespace}, which Spring reads.
 * Because of those, classes that start Spring must not run in parallel.
 *
 * <p>The node is the program that {@code HOLDFAST_BIN} names, or else {@code holdfast} from the {@code PATH}. It runs only on
 * Linux. Elsewhere, set {@code HOLDFAST_TEST_ENDPOINT} to a node without access control, such as one in a container.
 */
public final class HoldfastExtension
        implements TestInstancePreConstructCallback, BeforeAllCallback, AfterAllCallback, ParameterResolver {
    private static final ExtensionContext.Namespace STORE = ExtensionContext.Namespace.create(HoldfastExtension.class);

    /** The server of a class, and the system properties from before it. */
    private record Started(HoldfastServer server, Map<String, String> replaced) {}

    /** Creates the extension. JUnit does that for {@code @ExtendWith}. */
    public HoldfastExtension() {}

    /** Returns the node's URL, and starts the node if it does not run yet. */
    public static String endpoint() {
        return DevNode.endpoint();
    }

    /** A class with one instance for all its tests is constructed before {@link #beforeAll}. */
    @Override
    public void preConstructTestInstance(TestInstanceFactoryContext factory, ExtensionContext context) {
        server(context);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        server(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        // This finds nothing for a nested class, which shares the server of the outer one.
        Started started = context.getStore(STORE).remove(Started.class, Started.class);
        if (started != null) {
            started.server().client().close();
            started.replaced().forEach(HoldfastExtension::setProperty);
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        // An annotation such as @Autowired asks another extension for the value.
        return (type == Holdfast.class || type == HoldfastServer.class)
                && parameter.getParameter().getAnnotations().length == 0;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Holdfast.class
                ? server(context).client()
                : server(context);
    }

    private static synchronized HoldfastServer server(ExtensionContext context) {
        Started started = context.getStore(STORE).get(Started.class, Started.class);
        if (started == null) {
            HoldfastServer server = new HoldfastServer();
            Map<String, String> replaced = new HashMap<>();
            Map.of("holdfast.endpoint", server.endpoint(), "holdfast.namespace", server.namespace())
                    .forEach((name, value) -> replaced.put(name, System.setProperty(name, value)));
            // An empty value hides the variable, so that no credential for another cluster reaches the node.
            Stream.of("token", "token-file", "ca-file", "cert-file", "key-file", "tls-server-name", "pod-dir")
                    .map(name -> "holdfast." + name)
                    .forEach(name -> replaced.put(name, System.setProperty(name, "")));
            started = new Started(server, replaced);
            ExtensionContext ofClass =
                    context.getTestMethod().isPresent() ? context.getParent().orElseThrow() : context;
            ofClass.getStore(STORE).put(Started.class, started);
        }
        return started.server();
    }

    private static void setProperty(String name, String value) {
        if (value == null) {
            System.clearProperty(name);
        } else {
            System.setProperty(name, value);
        }
    }
}
