package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.function.Executable;

/** Gives each test a new key, and a client that reaches a real node through a proxy that can inject faults. */
abstract class ProxiedTest {
    static final Duration MINUTE = Duration.ofMinutes(1);
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    final String key = UUID.randomUUID().toString();
    /** The latest body of each action. */
    final Map<String, JsonNode> sent = new ConcurrentHashMap<>();
    /** What happens once after the node has processed an action, and before its response is passed on. */
    final Map<String, Fault> faults = new ConcurrentHashMap<>();
    Onced onced;
    private HttpServer proxy;

    interface Fault {
        void inject(HttpExchange exchange) throws Exception;
    }

    @BeforeEach
    void start() throws Exception {
        proxy = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        proxy.setExecutor(Tasks.POOL);
        proxy.createContext("/", this::forward);
        proxy.start();
        onced = client(Duration.ofSeconds(15)).build();
    }

    @AfterEach
    void stop() {
        onced.close();
        proxy.stop(0);
    }

    Onced.Builder client(Duration timeout) throws Exception {
        String cluster = send(request("/readyz")).headers().firstValue("Onced-Cluster").orElseThrow();
        String url = "http://127.0.0.1:" + proxy.getAddress().getPort();
        return new Onced.Builder(Map.of("ONCED_NODES", url, "ONCED_CLUSTER_ID", cluster), timeout);
    }

    Call<Object> call() {
        return onced.once(key, Object.class).timeout(MINUTE);
    }

    JsonNode stored() throws Exception {
        return Json.parse(send(request("/v1/keys/" + key)).body());
    }

    String state() throws Exception {
        return stored().path("state").asText("absent");
    }

    void loseReservation() throws Exception {
        post("release", Map.of("token", stored().get("token")));
    }

    /** Makes a call for the key without the client. It must succeed. */
    JsonNode post(String action, Map<String, Object> fields) throws Exception {
        var body = HttpRequest.BodyPublishers.ofString(Json.MAPPER.writeValueAsString(fields));
        var request = request("/v1/keys/" + key + "/" + action).header("Content-Type", "application/json");
        var response = send(request.POST(body));
        assertEquals(2, response.statusCode() / 100, response.body());
        return Json.parse(response.body());
    }

    static <T> T never(Object argument) {
        throw new AssertionError("this function must not run");
    }

    static <T> T failing(Object argument) throws IOException {
        throw new IOException("the provider has failed");
    }

    static OncedException assertCode(String code, Executable call) {
        OncedException error = assertThrows(OncedException.class, call);
        assertEquals(code, error.code(), error.getMessage());
        return error;
    }

    private void forward(HttpExchange exchange) throws IOException {
        try (exchange) {
            String action = exchange.getRequestURI().getPath().replaceAll(".*/", "");
            String body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
            sent.put(action, Json.parse(body));
            var request = request(exchange.getRequestURI().toString())
                    .method(exchange.getRequestMethod(), HttpRequest.BodyPublishers.ofString(body));
            for (String name : List.of("Content-Type", "Onced-Cluster", "Onced-Tenant")) {
                exchange.getRequestHeaders().getOrDefault(name, List.of()).forEach(one -> request.header(name, one));
            }
            var response = send(request);
            Fault fault = faults.remove(action);
            if (fault != null) {
                fault.inject(exchange);
            }
            exchange.getResponseHeaders().put("Onced-Cluster", response.headers().allValues("Onced-Cluster"));
            exchange.sendResponseHeaders(response.statusCode(), 0);
            exchange.getResponseBody().write(response.body().getBytes(UTF_8));
        } catch (Exception e) {
            throw new IOException(e);
        }
    }

    private static HttpRequest.Builder request(String path) {
        return HttpRequest.newBuilder(URI.create(TestNode.shared().url() + path));
    }

    private static HttpResponse<String> send(HttpRequest.Builder request) throws Exception {
        return HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
    }
}
