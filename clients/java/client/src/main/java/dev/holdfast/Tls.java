package dev.holdfast;

import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.util.Arrays;
import java.util.List;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Secures connections with the current contents of the CA and certificate files. */
final class Tls {
    /** Protects nothing, because the key store exists only in memory. */
    private static final String PASSWORD = "holdfast";
    /** A part of the JDK's message for a response in plain HTTP. */
    private static final String NOT_TLS = "SSL message";

    private final Supplier<TrustManager[]> trust;
    private final Supplier<KeyManager[]> identity;
    private final String serverName;
    private TrustManager[] usedTrust;
    private KeyManager[] usedIdentity;
    private SSLContext context;

    Tls(Settings settings) {
        serverName = settings.serverName();
        trust = settings.caFile() == null
                ? () -> null
                : TextFiles.follow("CA file", List.of(settings.caFile()), Tls::readTrust);
        identity = settings.certFile() == null
                ? () -> null
                : TextFiles.follow(
                        "client certificate", List.of(settings.certFile(), settings.keyFile()), Tls::readIdentity);
    }

    Socket secure(Socket plain, Endpoint endpoint) throws IOException {
        String name = serverName == null ? endpoint.host() : serverName;
        SSLSocket socket = (SSLSocket) context().getSocketFactory().createSocket(plain, name, endpoint.port(), true);
        SSLParameters parameters = socket.getSSLParameters();
        // Without this, the name in the certificate is not checked.
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        socket.setSSLParameters(parameters);
        try {
            socket.startHandshake();
        } catch (SSLException e) {
            if (String.valueOf(e.getMessage()).contains(NOT_TLS)) {
                throw new IOException(
                        "the server does not speak TLS; for plain HTTP, start the endpoint with http://", e);
            }
            throw e;
        }
        return socket;
    }

    /** Returns whether a connection has failed because of the client's settings. The JDK has no types for alerts. */
    static boolean isFaultOfSettings(Throwable error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            String message = cause instanceof SSLException ? String.valueOf(cause.getMessage()) : "";
            if (cause instanceof CertificateException
                    || Stream.of("certificate", "unknown_ca", NOT_TLS).anyMatch(message::contains)) {
                return true;
            }
        }
        return false;
    }

    private synchronized SSLContext context() throws IOException {
        TrustManager[] currentTrust = trust.get();
        KeyManager[] currentIdentity = identity.get();
        if (context == null
                || !Arrays.equals(currentTrust, usedTrust)
                || !Arrays.equals(currentIdentity, usedIdentity)) {
            try {
                SSLContext created = SSLContext.getInstance("TLS");
                created.init(currentIdentity, currentTrust, null);
                context = created;
            } catch (GeneralSecurityException e) {
                throw new SSLException(e);
            }
            usedTrust = currentTrust;
            usedIdentity = currentIdentity;
        }
        return context;
    }

    private static TrustManager[] readTrust(List<String> texts) throws IOException, GeneralSecurityException {
        KeyStore store = emptyStore();
        for (Certificate certificate : Pem.certificates(texts.get(0))) {
            store.setCertificateEntry("ca-" + store.size(), certificate);
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    private static KeyManager[] readIdentity(List<String> texts) throws IOException, GeneralSecurityException {
        List<Certificate> chain = Pem.certificates(texts.get(0));
        PrivateKey key = Pem.privateKey(texts.get(1), chain.get(0).getPublicKey());
        KeyStore store = emptyStore();
        store.setKeyEntry("client", key, PASSWORD.toCharArray(), chain.toArray(Certificate[]::new));
        KeyManagerFactory factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, PASSWORD.toCharArray());
        return factory.getKeyManagers();
    }

    private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }
}
