package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;

/** Plays the nodes of one test vector. */
final class VectorNodes implements AutoCloseable {
    /** The replies to accepted calls, by the name of the call. */
    static final JsonNode ACCEPTED = Vectors.read("failover.json").get("accepted");

    final List<String> urls = new ArrayList<>();
    /** The client must send this token. The client of another test can still be calling one of the ports. */
    final String token = UUID.randomUUID().toString();
    private final List<HttpServer> servers = new ArrayList<>();

    /** Handles a call, such as "reserve". If it sends no reply, the connection breaks. */
    interface Handler {
        void handle(int address, String call, JsonNode body, HttpExchange exchange)
                throws IOException, InterruptedException;
    }

    VectorNodes(int count, Handler handler) throws IOException {
        for (int i = 0; i < count; i++) {
            int address = i;
            HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
            server.createContext("/", exchange -> {
                try {
                    if (("Bearer " + token).equals(exchange.getRequestHeaders().getFirst("Authorization"))) {
                        String call = exchange.getRequestURI().getPath().replaceAll(".*/", "");
                        handler.handle(address, call, Vectors.JSON.readTree(exchange.getRequestBody()), exchange);
                    }
                } catch (InterruptedException e) {
                    Thread.currentThread().interrupt();
                } finally {
                    exchange.close();
                }
            });
            server.start();
            servers.add(server);
            urls.add("http://127.0.0.1:" + server.getAddress().getPort());
        }
    }

    /** Sends a reply in the format of the vectors. */
    static void send(HttpExchange exchange, JsonNode reply) throws IOException {
        int status = reply.get("status").asInt();
        var headers = exchange.getResponseHeaders();
        headers.set("Content-Type", status >= 400 ? "application/problem+json" : "application/json");
        reply.path("headers").forEach(line -> headers.set(line.get(0).asText(), line.get(1).asText()));
        JsonNode body = reply.get("body");
        byte[] bytes = (body.isTextual() ? body.asText() : body.toString()).getBytes(UTF_8);
        exchange.sendResponseHeaders(status, bytes.length);
        exchange.getResponseBody().write(bytes);
    }

    @Override
    public void close() {
        servers.forEach(server -> server.stop(0));
    }
}
