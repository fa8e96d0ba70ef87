package io.github.onced;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.*;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Base64;
import java.util.concurrent.*;
import java.util.regex.Pattern;
import javax.net.ssl.*;

/** Sends one request to one node. It follows no redirects, and uses no proxy. */
final class Transport {
    private final HttpClient http;
    private final String token;

    Transport(String token, SSLContext tls) {
        // The JDK's own error would show the token.
        Checks.require(token.matches("[ -~]*"), "the token must be one line of printable ASCII");
        this.token = token;
        var builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY)
                .connectTimeout(Duration.ofSeconds(5)).executor(Tasks.POOL);
        http = (tls == null ? builder : builder.sslContext(tls)).build();
    }

    Reply send(URI node, String cluster, Key key, String action, String body, long millis) throws InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(node + key.path(action)))
                .headers("Content-Type", "application/json", "Onced-Cluster", cluster)
                .POST(HttpRequest.BodyPublishers.ofString(body));
        if (action.isEmpty()) {
            request.GET();
        }
        if (!token.isEmpty()) {
            request.header("Authorization", "Bearer " + token);
        }
        if (key.account() != null) {
            request.header("Onced-Tenant", key.tenant());
        }
        // A request's own timeout ends with the headers, and sendAsync needs the common pool, which can be busy.
        var response = Tasks.POOL.submit(() -> http.send(request.build(), HttpResponse.BodyHandlers.ofString(UTF_8)));
        try {
            return Reply.of(response.get(millis + body.length() / 256, TimeUnit.MILLISECONDS)); // at 256 KB/s
        } catch (TimeoutException e) {
            return Reply.failed("no response in time", false);
        } catch (ExecutionException e) {
            if (e.getCause() instanceof SSLHandshakeException) {
                return Reply.failed(e.getCause() + "; set ONCED_CA to the authority of the node's certificate", true);
            }
            return Reply.failed(e.getCause().toString(), e.getCause() instanceof ConnectException);
        } finally {
            response.cancel(true);
        }
    }

    /** Returns a context that trusts only the authorities in a PEM file, which can be indented or in UTF-16. */
    static SSLContext trust(String file) {
        try {
            KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            var block = Pattern.compile("-----BEGIN CERTIFICATE-----([^-]+)-----END CERTIFICATE-----")
                    .matcher(Files.readString(Path.of(file), ISO_8859_1).replace("\0", ""));
            CertificateFactory factory = CertificateFactory.getInstance("X.509");
            while (block.find()) {
                var bytes = new ByteArrayInputStream(Base64.getMimeDecoder().decode(block.group(1)));
                store.setCertificateEntry("ca" + store.size(), factory.generateCertificate(bytes));
            }
            Checks.require(store.size() > 0, "the file contains no certificate in PEM");
            var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            managers.init(store);
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(null, managers.getTrustManagers(), null);
            return context;
        } catch (IOException | GeneralSecurityException | IllegalArgumentException e) {
            throw new IllegalArgumentException("onced: reading ONCED_CA from " + file + ": " + e, e);
        }
    }
}
