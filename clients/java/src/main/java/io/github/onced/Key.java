package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.Arrays;
import java.util.Base64;

/** Identifies a record. The account can be null. */
record Key(String name, String scope, String account) {
    Key {
        if (name == null || !name.matches("[ -~]{1,255}") || name.matches("(.*\\P{Alnum})?null(\\P{Alnum}.*)?")) {
            throw new OncedException("idempotency_key_invalid", Retry.FIX,
                    "a key has 1 to 255 printable ASCII characters, without the word \"null\"", null);
        }
    }

    /** Returns the path of an action. The empty action reads the record. */
    String path(String action) {
        // Proxies would resolve the keys "." and "..".
        String segment = name.matches("\\.+") ? name.replace(".", "%2E") : encode(name);
        return "/v1/keys/" + segment + (action.isEmpty() ? "" : "/" + action)
                + (scope.isEmpty() ? "" : "?scope=" + encode(scope));
    }

    /** Returns the account as the API accepts it. If its characters or its length must change, a hash is added. */
    String tenant() {
        if (account.matches("[\\w.:@-]{1,128}") && !account.matches(".*@[\\w-]{22}")) {
            return account;
        }
        try {
            byte[] hash = MessageDigest.getInstance("SHA-256").digest(("onced account v1 " + account).getBytes(UTF_8));
            return String.format("%.105s@%s", account.replaceAll("[^\\w.:@-]", "_"),
                    Base64.getUrlEncoder().withoutPadding().encodeToString(Arrays.copyOf(hash, 16)));
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException(e);
        }
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, UTF_8).replace("+", "%20");
    }
}
