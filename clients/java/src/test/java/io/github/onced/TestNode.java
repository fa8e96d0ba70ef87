package io.github.onced;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** A real node, started from the binary that ONCED_BINARY names. */
final class TestNode implements AutoCloseable {
    private static TestNode shared;

    private final Path directory;
    private final Process process;
    private final String url;

    /** Starts a node with more flags of onced serve, and waits until it is ready. */
    TestNode(String... flags) {
        try {
            directory = Files.createTempDirectory("onced-");
            ProcessBuilder builder = command("serve", "--data-dir", directory.toString(),
                    "--http-addr", "127.0.0.1:0", "--cluster-addr", "127.0.0.1:0");
            builder.command().addAll(List.of(flags));
            process = builder.redirectErrorStream(true).start();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        Runtime.getRuntime().addShutdownHook(new Thread(this::close));
        CompletableFuture<String> ready = new CompletableFuture<>();
        Thread reader = new Thread(() -> readLog(ready));
        reader.setDaemon(true);
        reader.start();
        url = ready.orTimeout(1, TimeUnit.MINUTES).join();
    }

    /** Returns a node without tokens that all tests share. It ends with the JVM. */
    static synchronized TestNode shared() {
        if (shared == null) {
            shared = new TestNode("--no-auth");
        }
        return shared;
    }

    /** Returns a command of onced that ignores the settings in the environment. */
    static ProcessBuilder command(String... arguments) {
        ProcessBuilder builder = new ProcessBuilder(Objects.requireNonNull(System.getenv("ONCED_BINARY"),
                "ONCED_BINARY is not set; expected the path of the onced binary"));
        builder.command().addAll(List.of(arguments));
        builder.environment().keySet().removeIf(name -> name.startsWith("ONCED_"));
        return builder;
    }

    String url() {
        return url;
    }

    /** Returns a builder for this node that ignores the environment. */
    Onced.Builder client() {
        return new Onced.Builder(Map.of(), Duration.ofSeconds(15)).nodes(url);
    }

    private void readLog(CompletableFuture<String> ready) {
        StringBuilder log = new StringBuilder();
        try (BufferedReader lines = process.inputReader()) {
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                Matcher address = Pattern.compile("api=(\\S+)").matcher(log.append(line).append('\n'));
                if (line.contains("msg=ready") && address.find()) {
                    ready.complete(address.group(1));
                }
            }
            throw new IOException("onced exited: " + log);
        } catch (IOException e) {
            ready.completeExceptionally(e);
        }
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
        if (Files.exists(directory)) {
            try (Stream<Path> files = Files.walk(directory)) {
                files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete());
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
    }
}
