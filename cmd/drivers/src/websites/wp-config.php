<?php
// The settings of WordPress for `cargo drivers websites`.
define('DB_HOST', '127.0.0.1:' . getenv('DATABASE_PORT'));
define('DB_NAME', 'wordpress');
define('DB_USER', 'root');
define('DB_PASSWORD', '');
$table_prefix = 'wp_';

// As in the file of Debian's package.
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') $_SERVER['HTTPS'] = 'on';

// WordPress must send neither requests nor mail.
$wp_filter['pre_http_request'][10][] = ['function' => fn() => new WP_Error('offline', 'offline'), 'accepted_args' => 0];
$wp_filter['pre_wp_mail'][10][] = ['function' => '__return_true', 'accepted_args' => 0];

require_once ABSPATH . 'wp-settings.php';
