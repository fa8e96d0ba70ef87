package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.time.Duration;

/** Validates arguments. */
final class Checks {
    private Checks() { }

    static void require(boolean condition, String message) {
        if (!condition) {
            throw new IllegalArgumentException("onced: " + message);
        }
    }

    /** Returns a duration in the syntax of the API. */
    static String duration(String name, Duration value, Duration min, Duration max) {
        require(value != null && value.compareTo(min) >= 0 && value.compareTo(max) <= 0,
                name + " is " + value + "; expected " + min + " to " + max);
        return value.toMillis() + "ms";
    }

    /** Refuses text that would equal another text in UTF-8. */
    static String unicode(String name, String text) {
        require(UTF_8.newEncoder().canEncode(text), name + " contains half of a surrogate pair");
        return text;
    }

    static URI node(String text) {
        // The message omits the text, which could contain a password.
        require(text.strip().matches("https?://[^/?#@\\s]+/?"), "a node is invalid; expected http(s)://HOST:PORT");
        URI url = URI.create(text.strip().replaceAll("/$", ""));
        require(url.getHost() != null && url.getPort() <= 65535,
                url + " has an invalid port or host; Java allows no underscore in a host");
        return url;
    }
}
