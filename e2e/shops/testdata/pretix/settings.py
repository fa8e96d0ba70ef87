"""Configures pretix with the plugin cardpay, and without a mail server."""

from pretix.settings import *  # noqa: F403
from pretix.settings import DATABASES, INSTALLED_APPS

INSTALLED_APPS.append("cardpay.Plugin")
EMAIL_BACKEND = "django.core.mail.backends.dummy.EmailBackend"
CELERY_BROKER_URL = "memory://"
SITE_URL = "http://127.0.0.1"

# Concurrent transactions wait for each other, as they do in PostgreSQL.
DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE", "timeout": 60, "init_command": "PRAGMA synchronous=OFF"}
