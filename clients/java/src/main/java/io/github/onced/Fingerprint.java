package io.github.onced;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import com.fasterxml.jackson.annotation.PropertyAccessor;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.databind.*;
import com.fasterxml.jackson.databind.module.SimpleModule;
import java.io.IOException;
import java.math.BigDecimal;
import java.security.GeneralSecurityException;
import java.util.*;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Computes the fingerprint of a request like the Go package fingerprint. Encoded strings have a byte per character. */
final class Fingerprint {
    private static final Fingerprint PLAIN = new Fingerprint(Json.MAPPER.copy());

    private final ObjectMapper mapper;

    /** Takes ownership of the mapper. */
    Fingerprint(ObjectMapper base) {
        mapper = base.setVisibility(PropertyAccessor.FIELD, Visibility.ANY) // An amount without a getter counts too.
                .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
                .registerModule(new SimpleModule("sets").addSerializer(Set.class, new SetSerializer()));
    }

    static String of(Object request) {
        return PLAIN.compute(request);
    }

    String compute(Object request) {
        try {
            String input = field("method", "") + field("path", "") + sized("query") + varint(0)
                    + field("media", "application/json") + field("json", encode(tree(request)));
            // Java refuses the empty secret. HMAC pads a secret with zeros, so one zero is the same.
            byte[] secret = hmac(new byte[1], "onced gateway fingerprint v1");
            return "f1:" + Base64.getUrlEncoder().withoutPadding().encodeToString(hmac(secret, input));
        } catch (IOException | GeneralSecurityException e) {
            throw new IllegalArgumentException("onced: the request cannot be encoded; pass a record or a map", e);
        }
    }

    private JsonNode tree(Object value) throws IOException {
        return mapper.readTree(mapper.writeValueAsString(value));
    }

    private static String encode(JsonNode value) {
        return append(new StringBuilder(), value).toString();
    }

    /** Appends the encoding of a value. A string for each value would be copied again at each level. */
    private static StringBuilder append(StringBuilder out, JsonNode value) {
        switch (value.getNodeType()) {
            case OBJECT -> {
                Map<String, JsonNode> members = new TreeMap<>();
                value.fieldNames().forEachRemaining(name -> members.put(utf8(name), value.get(name)));
                out.append('{').append(varint(value.size()));
                members.forEach((name, member) -> append(out.append(sized(name)), member));
            }
            case ARRAY -> {
                out.append('[').append(varint(value.size()));
                value.forEach(item -> append(out, item));
            }
            case STRING -> out.append('s').append(sized(utf8(value.asText())));
            case NUMBER -> out.append('n')
                    .append(sized(value.isIntegralNumber() ? value.asText() : decimal(value.decimalValue())));
            case BOOLEAN -> out.append(value.asBoolean() ? 't' : 'f');
            default -> out.append('z');
        }
        return out;
    }

    /** Writes a number as JavaScript and Go do, but without rounding. The scale of a BigDecimal does not count. */
    private static String decimal(BigDecimal value) {
        BigDecimal number = value.stripTrailingZeros();
        int exponent = number.precision() - number.scale() - 1;
        return exponent >= -6 && exponent < 21 ? number.toPlainString() : number.toString().replace('E', 'e');
    }

    private static String field(String label, String value) {
        return sized(label) + varint(1) + sized(value);
    }

    private static String sized(String bytes) {
        return varint(bytes.length()) + bytes;
    }

    private static String varint(int n) {
        return n < 128 ? Character.toString(n) : Character.toString(n % 128 + 128) + varint(n / 128);
    }

    private static String utf8(String text) {
        for (int i = 0; i < text.length(); i++) {
            if (text.charAt(i) > 127) {
                return new String(Checks.unicode("the request", text).getBytes(UTF_8), ISO_8859_1);
            }
        }
        return text;
    }

    private static byte[] hmac(byte[] secret, String bytes) throws GeneralSecurityException {
        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec(secret, "HmacSHA256"));
        return mac.doFinal(bytes.getBytes(ISO_8859_1));
    }

    /** Sorts a set, because its order can differ in the next process. */
    private final class SetSerializer extends JsonSerializer<Object> {
        @Override
        public void serialize(Object set, JsonGenerator out, SerializerProvider provider) throws IOException {
            List<JsonNode> items = new ArrayList<>();
            for (Object item : (Set<?>) set) {
                items.add(tree(item));
            }
            items.sort(Comparator.comparing(item -> item.isTextual() || item.isIntegralNumber()
                    ? item.toString() : encode(item)));
            provider.defaultSerializeValue(items, out);
        }
    }
}
