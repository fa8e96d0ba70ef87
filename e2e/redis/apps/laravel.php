<?php

// Starts Laravel with the connection and the store of the docs. Everything else uses the server in DEFAULT_REDIS_URL.

declare(strict_types=1);

require 'Illuminate/autoload.php';

$app = new Illuminate\Foundation\Application(__DIR__);
$app->instance('config', new Illuminate\Config\Repository([
    'database' => ['redis' => ['client' => 'phpredis', 'default' => ['url' => env('DEFAULT_REDIS_URL')]]],
    'cache' => ['default' => 'redis', 'stores' => ['redis' => ['driver' => 'redis']]],
    'queue' => ['default' => 'redis', 'connections' => ['redis' => ['driver' => 'redis', 'queue' => 'default']]],
]));
$docs = eval('return [' . file_get_contents(getenv('DOCS') . '/laravel.php') . '];');
config(['database.redis.onced' => $docs['redis']['onced'], 'cache.stores.onced' => $docs['stores']['onced']]);
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$app->register(Illuminate\Queue\QueueServiceProvider::class);
Illuminate\Support\Facades\Facade::setFacadeApplication($app);
