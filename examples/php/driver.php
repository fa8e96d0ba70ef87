<?php
// Lets lab/conform test the client in Onced.php: go run ./lab/conform php examples/php/driver.php
declare(strict_types=1);

require __DIR__ . '/Onced.php';

/** Calls the provider of the test. Returns its JSON, or null if the status is $nothing. */
function provider(string $method, string $url, int $nothing = 0): ?array {
    $context = stream_context_create(['http' => ['method' => $method, 'ignore_errors' => true]]);
    $stream = @fopen($url, 'r', false, $context) ?: throw new RuntimeException('the provider did not respond');
    return match ($status = (int) substr(stream_get_meta_data($stream)['wrapper_data'][0], 9, 3)) {
        200 => json_decode(stream_get_contents($stream), true, flags: JSON_THROW_ON_ERROR),
        $nothing => null,
        default => throw new RuntimeException("the provider responded with $status"),
    };
}

$onced = new Onced(explode(',', getenv('ONCED_NODES')), getenv('ONCED_CLUSTER_ID'), getenv('ONCED_TOKEN'));
while ($line = fgets(STDIN)) {
    $call = json_decode($line);
    try {
        $output = ['result' => $onced->once(
            $call->key,
            request: $call->request,
            account: $call->account,
            timeout: $call->timeout,
            work: fn () => provider('POST', $call->work, 429) ?? throw new NotExecuted(),
            lookup: $call->lookup === null ? null : fn () => provider('GET', $call->lookup, 404) ?? Onced::NOT_FOUND,
            pays: $call->order === null ? null : ['order' => $call->order, 'proof' => true],
            orderStatus: $call->order === null ? null : fn () => provider('GET', $call->order_lookup)['status'],
            declined: fn (array $result) => $result['declined'] ?? false,
        )];
    } catch (OncedError $error) {
        $output = ['code' => $error->errorCode, 'retry' => $error->retry];
    } catch (Throwable $error) {
        $output = ['error' => $error->getMessage()];
    }
    echo json_encode($output), "\n";
}
