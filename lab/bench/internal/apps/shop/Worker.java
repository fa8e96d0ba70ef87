import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.github.onced.Onced;
import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.MessageDigest;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;

/** The benchmark's worker in Java. shop.go describes its routes and its variables. */
public final class Worker {
    public record Tax(double rate, String code) { }

    public record Item(String sku, String name, int quantity, double price, boolean gift, Tax tax, List<String> tags) { }

    public record Order(List<Item> items) { }

    private record Receipt(int amount, String note) { }

    private static final int CALLS = Integer.parseInt(System.getenv("CALLS"));

    private final ObjectMapper mapper = new ObjectMapper();
    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final Onced onced = Onced.builder().build();
    private final AtomicLong runs = new AtomicLong();
    private Order order;

    void main() throws IOException {
        order = new Order(List.of(mapper.readValue(new File(System.getenv("ITEMS_FILE")), Item[].class)));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/status", exchange ->
                respond(exchange, 200, Map.of("charges", runs.get() / CALLS, "pid", ProcessHandle.current().pid())));
        server.createContext("/charge", this::charge);
        server.start();
    }

    private void charge(HttpExchange exchange) throws IOException {
        int amount = mapper.readTree(exchange.getRequestBody()).get("amount").asInt();
        try {
            for (int i = 0; i < CALLS; i++) {
                call(exchange.getRequestHeaders().getFirst("Idempotency-Key") + "-" + i);
            }
        } catch (Exception e) {
            respond(exchange, 500, e.toString());
            return;
        }
        respond(exchange, 201, new Receipt(amount, "x".repeat(280)));
    }

    private void call(String key) throws Exception {
        if (System.getenv("PROTECTION").equals("once")) {
            onced.once(key, Order.class).request(order).run(_ -> work());
            return;
        }
        byte[] digest = MessageDigest.getInstance("SHA-256").digest(mapper.writeValueAsBytes(order));
        var reserved = post(key + "/reserve", Map.of("fingerprint", HexFormat.of().formatHex(digest)));
        if (reserved.statusCode() == 201) {
            var response = Map.of("status", 200, "body", mapper.writeValueAsString(work()));
            post(key + "/complete", Map.of("token", mapper.readTree(reserved.body()).get("token"), "response", response));
        }
    }

    private Order work() {
        runs.incrementAndGet();
        return order;
    }

    private HttpResponse<byte[]> post(String path, Object body) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create("http://" + System.getenv("LEADER") + "/v1/keys/" + path))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofByteArray(mapper.writeValueAsBytes(body)));
        return http.send(request.build(), HttpResponse.BodyHandlers.ofByteArray());
    }

    private void respond(HttpExchange exchange, int status, Object value) throws IOException {
        byte[] body = mapper.writeValueAsBytes(value);
        exchange.sendResponseHeaders(status, body.length);
        try (exchange) {
            exchange.getResponseBody().write(body);
        }
    }
}
