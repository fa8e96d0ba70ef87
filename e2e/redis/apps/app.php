<?php

// The applications for Laravel with phpredis; see README.md.

declare(strict_types=1);

use Illuminate\Support\Facades\{Cache, Redis};
use Illuminate\Support\Str;

require __DIR__ . '/laravel.php';

const RELEASE = 'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end';

$send = fn (callable $command) => retry(in_array(getenv('SETTING'), ['resend', 'unique']) ? 3 : 1, function () use ($command) {
    try {
        return $command();
    } catch (RedisException $e) {
        Redis::purge('onced'); // Otherwise, the next command can get the late reply of this one.
        throw $e;
    }
});

$add = function (string $order, callable $charge) use ($send): string {
    $cache = Cache::store('onced');
    if (!$send(fn () => $cache->add($order, 'busy', 86400))) {
        return $send(fn () => $cache->get($order, 'busy'));
    }
    $result = $charge();
    $send(fn () => $result === 'declined' ? $cache->forget($order) : $cache->put($order, $result, 86400));
    return $result;
};

$unique = function (string $order, callable $charge) use ($send): string {
    $raw = fn (...$args) => $send(fn () => Redis::connection('onced')->executeRaw($args));
    $marker = 'busy ' . Str::uuid();
    $stored = $raw('set', $order, $marker, 'EX', 86400, 'NX', 'GET');
    if ($stored !== false && $stored !== $marker) {
        return Str::before($stored, ' ');
    }
    $result = $charge();
    $result === 'declined' ? $raw('eval', RELEASE, 1, $order, $marker) : $raw('set', $order, $result, 'EX', 86400);
    return $result;
};

$lock = fn (string $order, callable $charge): string =>
    $send(fn () => Cache::store('onced')->lock($order, 3600)->get($charge)) ?: 'busy';

$pay = getenv('LIBRARY') === 'laravel-lock' ? $lock : (getenv('SETTING') === 'unique' ? $unique : $add);

// Each customer gets a process, which keeps its connection like a queue worker.
for ($i = 1; $i < getenv('CUSTOMERS') && pcntl_fork() > 0; $i++);
$test = stream_socket_client('tcp://127.0.0.1:' . getenv('TEST_PORT'));
stream_set_timeout($test, 3600);
$charge = function () use ($test): string {
    fwrite($test, "charge\n");
    return trim(fgets($test) ?: exit);
};
while ($order = fgets($test)) {
    try {
        $result = $pay(trim($order), $charge);
    } catch (RedisException $e) {
        $result = 'error ' . json_encode($e->getMessage());
    }
    fwrite($test, "$result\n");
}
