package dev.holdfast;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.charset.CodingErrorAction;
import java.nio.charset.StandardCharsets;
import java.util.LinkedHashMap;
import java.util.Map;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.HttpException;
import org.apache.hc.core5.http.config.Http1Config;
import org.apache.hc.core5.http.impl.DefaultConnectionReuseStrategy;
import org.apache.hc.core5.http.impl.io.DefaultBHttpClientConnection;
import org.apache.hc.core5.http.io.entity.ByteArrayEntity;
import org.apache.hc.core5.http.message.BasicClassicHttpRequest;
import org.apache.hc.core5.http.message.MessageSupport;
import org.apache.hc.core5.http.protocol.HttpCoreContext;

/** One HTTP/1.1 connection. Another thread can close it at any time, which ends a dial, a handshake, a write or a read. */
final class Connection {
    private static final Http1Config LIMITS = Http1Config.custom()
            .setMaxLineLength(1 << 16)
            .setMaxHeaderCount(256)
            .build();
    private static final int CONNECT_TIMEOUT_MILLIS = 2_000;

    private Socket plain;
    private boolean isClosed;
    private DefaultBHttpClientConnection http;
    private boolean isReusable;

    /** Opens a TCP connection. After a failure, it can be called again with another address. */
    void dial(InetAddress address, int port) throws IOException {
        // The JVM's own proxy settings do not apply.
        Socket socket = new Socket(java.net.Proxy.NO_PROXY);
        synchronized (this) {
            closePlain();
            plain = socket;
            if (isClosed) {
                closePlain();
            }
        }
        socket.setTcpNoDelay(true);
        socket.connect(new InetSocketAddress(address, port), CONNECT_TIMEOUT_MILLIS);
        bind(socket);
    }

    /** Asks the proxy at the other end for a tunnel. In TLS the client speaks first, so no data of it is read too early. */
    void tunnel(HttpProxy proxy, Endpoint endpoint) throws IOException {
        Map<String, String> headers = new LinkedHashMap<>(Map.of("Host", endpoint.authority()));
        if (proxy.credentials() != null) {
            headers.put("Proxy-Authorization", proxy.credentials());
        }
        int status = exchange("CONNECT", endpoint.authority(), headers, null).getCode();
        if (status / 100 != 2) {
            throw new IOException("the proxy " + proxy + " has responded to CONNECT with status " + status);
        }
    }

    void secure(Tls tls, Endpoint endpoint) throws IOException {
        bind(tls.secure(plain, endpoint));
    }

    private void bind(Socket socket) throws IOException {
        http = new DefaultBHttpClientConnection(
                LIMITS,
                StandardCharsets.UTF_8.newDecoder().onMalformedInput(CodingErrorAction.REPLACE),
                StandardCharsets.UTF_8.newEncoder());
        http.bind(socket);
    }

    /** Sends a request, and returns the response, whose body has not been read. */
    ClassicHttpResponse exchange(String method, String target, Map<String, String> headers, byte[] body)
            throws IOException {
        BasicClassicHttpRequest request = new BasicClassicHttpRequest(method, (String) null);
        request.setPath(target);
        headers.forEach(request::addHeader);
        if (body != null) {
            request.addHeader("Content-Length", body.length);
            request.setEntity(new ByteArrayEntity(body, null));
        }
        try {
            boolean isSent = send(request);
            ClassicHttpResponse response;
            do {
                response = http.receiveResponseHeader();
            } while (response.getCode() < 200);
            if (MessageSupport.canResponseHaveBody(method, response)) {
                http.receiveResponseEntity(response);
            }
            isReusable = isSent
                    && DefaultConnectionReuseStrategy.INSTANCE.keepAlive(request, response, HttpCoreContext.create());
            return response;
        } catch (HttpException e) {
            throw new IOException("the response is not HTTP: " + e.getMessage(), e);
        }
    }

    /** A server may reject a large request and close before it has read all. Only the response says why. */
    private boolean send(BasicClassicHttpRequest request) throws HttpException {
        try {
            http.sendRequestHeader(request);
            if (request.getEntity() != null) {
                http.sendRequestEntity(request);
            }
            http.flush();
            return true;
        } catch (IOException shownByTheRead) {
            return false;
        }
    }

    synchronized boolean isReusable() {
        return isReusable && !isClosed;
    }

    /** Closes the socket below TLS, because closing the one above it writes, and so can block. */
    synchronized void close() {
        isClosed = true;
        closePlain();
    }

    private void closePlain() {
        try {
            if (plain != null) {
                plain.close();
            }
        } catch (IOException ignored) {
            // The socket is unusable either way.
        }
    }
}
