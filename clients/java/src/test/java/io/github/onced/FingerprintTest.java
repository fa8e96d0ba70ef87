package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.LocalDate;
import java.util.*;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Compares the encoders with those of release 1.3.0 on random values. The results of Random never change. */
class FingerprintTest {
    private static final List<String> NAMES = List.of("", "a", "b", "ab", "A", "0", "1", "9", "10", "__proto__", "é",
            "\177", "\200", "\u2028", "\ud7ff", "\ue000", "\ufeff", "\uffff", "😀", "\0", "\n", "\"", "\\", "/", "?",
            "x".repeat(127), "é".repeat(64));
    private static final List<String> RARE = List.of("\ud83d", "\ude00", "y".repeat(1 << 14));
    private static final List<Object> SCALARS = Arrays.asList(0, -0.0, 10.0, 19.99, 0.1f, 1e-7, 1e21, Double.NaN,
            Long.MAX_VALUE, BigInteger.TEN.pow(130), new BigDecimal("100.00"), new BigDecimal("1e999999999"), true,
            false, null, new byte[] {-1}, LocalDate.EPOCH, Optional.empty(), Collections.nCopies(128, 1),
            Map.of(1, 2));

    private final Random random = new Random(1);

    @Test
    void encodesLikeRelease130() throws NoSuchAlgorithmException {
        var digest = MessageDigest.getInstance("SHA-256");
        var results = new Results<Object>(Json.MAPPER.copy(), Json.MAPPER.constructType(Object.class));
        for (int i = 0; i < 3000; i++) {
            Object value = value(3);
            for (int depth = i % 50 == 0 ? 126 + random.nextInt(5) : 0; depth > 0; depth--) {
                value = Collections.singletonList(value);
            }
            try {
                String fingerprint = Fingerprint.of(value);
                digest.update((fingerprint + results.encode(value, result -> false)).getBytes(UTF_8));
            } catch (IllegalArgumentException e) {
                digest.update(e.getMessage().getBytes(UTF_8));
            }
        }
        assertEquals("957a83b9e5b71ad4885485c438ada462a932c0ea73f687d69149031d109d92d2",
                HexFormat.of().formatHex(digest.digest()));
    }

    private Object value(int depth) {
        return switch (random.nextInt(depth > 0 ? 5 : 2)) {
            case 0 -> string();
            case 1 -> pick(SCALARS);
            case 2 -> values(depth);
            case 3 -> new LinkedHashSet<>(values(depth));
            default -> {
                Map<Object, Object> members = new LinkedHashMap<>();
                // The keys 1 and "1" become a repeated member.
                values(depth).forEach(member -> members.put(random.nextInt(10) == 0 ? 1 : string(), member));
                yield members;
            }
        };
    }

    private List<Object> values(int depth) {
        return Stream.generate(() -> value(depth - 1)).limit(random.nextInt(6)).toList();
    }

    private String string() {
        return pick(NAMES) + (random.nextInt(4) > 0 ? "" : pick(random.nextInt(40) > 0 ? NAMES : RARE));
    }

    private <T> T pick(List<T> choices) {
        return choices.get(random.nextInt(choices.size()));
    }
}
