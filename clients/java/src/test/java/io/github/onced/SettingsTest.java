package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_16;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SettingsTest {
    @Test
    void refusesInvalidSettingsWithoutShowingSecrets() {
        Map.of("ONCED_TOKEN", "secret\nline", "ONCED_NODES", "http://user:secret@127.0.0.1",
                "ONCED_CLUSTER_ID", "secret").forEach((name, value) -> {
                    var builder = new Onced.Builder(Map.of(name, value), Duration.ZERO);
                    var error = assertThrows(IllegalArgumentException.class, builder::build);
                    assertFalse(error.getMessage().contains("secret"));
                });
    }

    @Test
    void usesTlsAndTokens(@TempDir Path directory) throws Exception {
        String certificate = createCertificate(directory);
        Path authorities = Files.writeString(directory.resolve("ca"), certificate.indent(2), UTF_16);
        List<String> token = TestNode.command("token", "new", "--tenant", "shop", "--role", "client", "--name", "job")
                .start().inputReader().lines().toList();
        Path tokens = Files.writeString(directory.resolve("tokens"), token.get(1));
        try (TestNode node = new TestNode("--tokens-file=" + tokens,
                "--http-tls-cert=" + directory.resolve("cert"), "--http-tls-key=" + directory.resolve("key"))) {
            var builder = new Onced.Builder(Map.of("ONCED_NODES", " " + node.url() + "/",
                    "ONCED_TOKEN", token.get(0) + "\n", "ONCED_CA", authorities.toString()), Duration.ofSeconds(15));
            assertEquals("k", run(builder));
            ProxiedTest.assertCode("unauthenticated", () -> run(builder.token("wrong")));
            var untrusting = new Onced.Builder(Map.of(), Duration.ZERO).nodes(node.url());
            assertTrue(ProxiedTest.assertCode("unavailable", () -> run(untrusting)).getMessage().contains("ONCED_CA"));
        }
    }

    private static String run(Onced.Builder builder) {
        try (Onced onced = builder.build()) {
            return onced.once("k", String.class).run(Attempt::key);
        }
    }

    /** Writes the files cert and key, and returns the certificate. */
    private static String createCertificate(Path directory) throws Exception {
        Path file = directory.resolve("store");
        Process keytool = new ProcessBuilder(System.getProperty("java.home") + "/bin/keytool", "-genkeypair",
                "-J-XX:TieredStopAtLevel=1", "-alias", "node", "-keyalg", "EC", "-dname", "CN=node",
                "-ext", "san=ip:127.0.0.1", "-keystore", file.toString(), "-storepass", "password").start();
        assertEquals(0, keytool.waitFor());
        char[] password = "password".toCharArray();
        KeyStore store = KeyStore.getInstance(file.toFile(), password);
        Files.writeString(directory.resolve("key"), pem("PRIVATE KEY", store.getKey("node", password).getEncoded()));
        String certificate = pem("CERTIFICATE", store.getCertificate("node").getEncoded());
        Files.writeString(directory.resolve("cert"), certificate);
        return certificate;
    }

    private static String pem(String type, byte[] bytes) {
        String text = Base64.getMimeEncoder().encodeToString(bytes);
        return "-----BEGIN " + type + "-----\n" + text + "\n-----END " + type + "-----\n";
    }
}
