package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Locale;
import java.util.Optional;

/** Lets lab/conform test the library. It makes one call for each line of its input, with the public API only. */
public final class Driver {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private Driver() { }

    /** Runs until the input ends. */
    public static void main(String[] args) throws IOException {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        PrintStream output = new PrintStream(System.out, true, UTF_8);
        try (Onced onced = Onced.builder().build()) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                ObjectNode reply = JSON.createObjectNode();
                try {
                    reply.set("result", run(onced, JSON.readTree(line)));
                } catch (OncedException e) {
                    reply.put("code", e.code()).put("retry", e.retry().name().toLowerCase(Locale.ROOT));
                } catch (Exception e) {
                    reply.put("error", e.toString());
                }
                output.println(reply);
            }
        }
    }

    private static JsonNode run(Onced onced, JsonNode job) throws Exception {
        Duration timeout = Duration.ofMillis(Math.round(1000 * job.get("timeout").asDouble()));
        Call<JsonNode> call = onced.once(job.get("key").asText(), JsonNode.class).request(job.get("request"))
                .timeout(timeout).lease(timeout).declined(result -> result.path("declined").asBoolean());
        if (job.hasNonNull("account")) {
            call.account(job.get("account").asText());
        }
        if (job.hasNonNull("lookup")) {
            call.lookup(question -> {
                var response = send("GET", job.get("lookup"), question.timeout());
                return response.statusCode() == 404 ? Optional.empty() : Optional.of(read(response));
            });
        }
        if (job.hasNonNull("order")) {
            call.pays(Order.of(job.get("order").asText()).withProof(), question -> {
                JsonNode order = read(send("GET", job.get("order_lookup"), question.timeout()));
                return OrderStatus.valueOf(order.get("status").asText().toUpperCase(Locale.ROOT));
            });
        }
        return call.run(attempt -> {
            var response = send("POST", job.get("work"), attempt.remaining());
            if (response.statusCode() == 429) {
                throw new NotExecutedException("the provider is busy");
            }
            return read(response);
        });
    }

    private static HttpResponse<String> send(String method, JsonNode url, Duration timeout) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create(url.asText()))
                .method(method, HttpRequest.BodyPublishers.noBody()).timeout(timeout).build();
        return HTTP.send(request, HttpResponse.BodyHandlers.ofString());
    }

    private static JsonNode read(HttpResponse<String> response) throws IOException {
        if (response.statusCode() != 200) {
            throw new IOException("the provider responded with " + response.statusCode());
        }
        return JSON.readTree(response.body());
    }
}
