package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsExchange;
import com.sun.net.httpserver.HttpsParameters;
import com.sun.net.httpserver.HttpsServer;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastBuilder;
import dev.holdfast.HoldfastException;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.Map;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Certificates and keys as OpenSSL writes them, against a server that responds with the name of its client. */
class TlsTest {
    private static final String SCRIPT = """
            openssl ecparam -name prime256v1 -genkey -out sec1.key
            openssl genrsa -traditional -out pkcs1.key 2048
            openssl genpkey -algorithm ed25519 -out pkcs8.key
            for name in sec1 pkcs1 pkcs8; do
                openssl req -x509 -key $name.key -subj /CN=$name -addext subjectAltName=DNS:node.test -out $name.crt
            done
            openssl pkey -in sec1.key -aes128 -passout pass:secret -out encrypted.key
            openssl ecparam -name prime256v1 -genkey -out other.key
            openssl pkcs12 -export -inkey sec1.key -in sec1.crt -passout pass:secret -out node.p12
            """;

    @TempDir
    Path directory;

    private HttpsServer node;

    @BeforeEach
    void start() throws Exception {
        Cli.execute(new ProcessBuilder("sh", "-ec", SCRIPT).directory(directory.toFile()));
        KeyStore store = KeyStore.getInstance(directory.resolve("node.p12").toFile(), "secret".toCharArray());
        for (String name : List.of("sec1", "pkcs1", "pkcs8")) {
            byte[] pem = Files.readAllBytes(directory.resolve(name + ".crt"));
            store.setCertificateEntry(
                    name, CertificateFactory.getInstance("X.509").generateCertificate(new ByteArrayInputStream(pem)));
        }
        KeyManagerFactory keys = KeyManagerFactory.getInstance("PKIX");
        keys.init(store, "secret".toCharArray());
        TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);

        node = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        node.setHttpsConfigurator(new HttpsConfigurator(context) {
            @Override
            public void configure(HttpsParameters parameters) {
                SSLParameters wanted = context.getDefaultSSLParameters();
                wanted.setWantClientAuth(true);
                parameters.setSSLParameters(wanted);
            }
        });
        node.createContext("/", exchange -> {
            byte[] name = ((HttpsExchange) exchange)
                    .getSSLSession()
                    .getPeerPrincipal()
                    .getName()
                    .getBytes(StandardCharsets.UTF_8);
            exchange.getResponseHeaders().add("Cluster-Id", "a");
            exchange.getResponseHeaders().add("ETag", "\"1\"");
            exchange.sendResponseHeaders(200, name.length);
            exchange.getResponseBody().write(name);
            exchange.close();
        });
        node.start();
    }

    @AfterEach
    void stop() {
        node.stop(0);
    }

    private HoldfastBuilder client(String certificate, String key) {
        return Holdfast.builder()
                .endpoints("127.0.0.1:" + node.getAddress().getPort())
                .caFile(directory.resolve("sec1.crt"))
                .serverName("node.test")
                .certificate(directory.resolve(certificate + ".crt"), directory.resolve(key + ".key"));
    }

    @Test
    void everyFormOfKeyWorksAlsoAsWindowsSavesIt() throws IOException {
        for (String name : List.of("sec1", "pkcs1", "pkcs8")) {
            Path key = directory.resolve(name + ".key");
            Files.writeString(key, Files.readString(key).replace("\n", "\r\n"), StandardCharsets.UTF_16);
            try (Holdfast holdfast = client(name, name).connect()) {
                assertEquals("CN=" + name, holdfast.get("key").orElseThrow().text());
            }
        }
    }

    @Test
    void anUnusableKeyIsNamed() {
        Map.of("encrypted", "encrypted", "other", "does not belong", "missing", "missing.key")
                .forEach((key, cause) -> {
                    String message = assertThrows(IllegalArgumentException.class, client("sec1", key)::connect)
                            .getMessage();
                    assertTrue(message.contains(cause), message);
                });
    }

    @Test
    void aWrongNameEndsEvenAWaitWithoutALimit() {
        try (Holdfast holdfast = client("sec1", "sec1").serverName("other.test").connect()) {
            HoldfastException error = assertThrows(HoldfastException.class, () -> holdfast.lock("lock"));
            assertTrue(error.getMessage().contains("other.test") && !error.isTransient(), error.getMessage());
        }
    }
}
