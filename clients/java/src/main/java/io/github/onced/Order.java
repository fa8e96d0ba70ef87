package io.github.onced;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.regex.Pattern;

/** One amount that is due. An order spans all accounts and scopes. It is immutable. */
public final class Order {
    private static final Pattern PLACEHOLDER = Pattern.compile("^(nil|NaN|<no value>)$|^(\\{\\{|\\$\\{|<%|<\\?)"
            + "|(?<!\\p{Alnum})(null|undefined|None|Optional\\.empty|\\[object Object])(?!\\p{Alnum})");

    private final List<String> parts;
    private final String name;
    private final boolean proof;

    private Order(List<String> parts, String name, boolean proof) {
        this.parts = parts;
        this.name = name;
        this.proof = proof;
    }

    /** Returns the order with 1 to 4 parts, such as a shop and a number. It refuses placeholders such as "null". */
    public static Order of(String... parts) {
        Checks.require(parts.length >= 1 && parts.length <= 4, "an order has 1 to 4 parts");
        for (String part : parts) {
            Checks.require(part != null && !part.isBlank() && !PLACEHOLDER.matcher(part).find(),
                    "the order contains \"" + part + "\", which all operations would share");
            Checks.unicode("the order", part);
        }
        return new Order(List.of(parts), "payment", false);
    }

    /** Returns a copy with the name within which the order is unique. The default is {@code payment}. */
    public Order withName(String name) {
        Checks.require(name.matches("[ -~]{1,64}"), "the name of an order has 1 to 64 printable ASCII characters");
        return new Order(parts, name, proof);
    }

    /** Returns a copy that declares that the lookup misses no payment, so an unknown attempt can be repeated. */
    public Order withProof() {
        return new Order(parts, name, true);
    }

    ObjectNode toJson() {
        return Json.object().put("name", name).put("proof", proof).set("order", Json.MAPPER.valueToTree(parts));
    }
}
