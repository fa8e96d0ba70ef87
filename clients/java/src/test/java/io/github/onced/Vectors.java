package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.function.ThrowingConsumer;

/** Reads and runs the test vectors that all clients share. docs/internals/vectors.md describes them. */
final class Vectors {
    static final ObjectMapper JSON = new ObjectMapper();
    /** The cases mostly wait. But if they all ran at once, they would miss their time limits on a busy machine. */
    private static final ExecutorService POOL = Executors.newFixedThreadPool(12);

    private Vectors() { }

    static JsonNode read(String file) {
        try {
            return JSON.readTree(new File("../vectors", file));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Starts all cases that apply. Each test awaits one of them. */
    static List<DynamicTest> start(
            String file, Predicate<JsonNode> applies, int atLeast, ThrowingConsumer<JsonNode> runner) {
        List<JsonNode> cases = read(file).get("cases").valueStream().filter(applies).toList();
        assertTrue(cases.size() >= atLeast, "only " + cases.size() + " cases of " + file + " apply");
        return cases.stream().map(vector -> {
            String name = file + ": " + vector.get("name").asText();
            var result = POOL.submit(() -> assertDoesNotThrow(() -> runner.accept(vector), name));
            return DynamicTest.dynamicTest(name, () -> result.get(90, TimeUnit.SECONDS));
        }).toList();
    }

    /** Parses a duration with one unit, such as "200ms" or "1h". */
    static Duration duration(String text) {
        return text.endsWith("ms")
                ? Duration.ofMillis(Long.parseLong(text.replace("ms", ""))) : Duration.parse("PT" + text);
    }
}
