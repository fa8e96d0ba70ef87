"""The settings of a plain Oscar shop. With ONCED_NODES, it has the app of examples/oscar."""

import os

import oscar
from oscar.defaults import *  # noqa: F403

PROTECTED = bool(os.environ["ONCED_NODES"])
INSTALLED_APPS = [*oscar.INSTALLED_APPS, "sorl.thumbnail"]
if PROTECTED:
    INSTALLED_APPS[INSTALLED_APPS.index("oscar.apps.checkout.apps.CheckoutConfig")] = "checkout.apps.CheckoutConfig"

host, port = os.environ["POSTGRES"].split(":")
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "HOST": host, "PORT": port, "USER": "shop",
                         "NAME": "postgres", "ATOMIC_REQUESTS": True}}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "checkout.middleware.BasketMiddleware" if PROTECTED else "oscar.apps.basket.middleware.BasketMiddleware",
]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True, "OPTIONS": {"context_processors": [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
    "oscar.apps.search.context_processors.search_form",
    "oscar.apps.checkout.context_processors.checkout",
    "oscar.core.context_processors.metadata",
]}}]
LOGGING = {"version": 1, "disable_existing_loggers": False, "root": {"handlers": ["console"]},
           "formatters": {"plain": {"format": "%(levelname)s %(name)s: %(message)s"}},
           "handlers": {"console": {"class": "logging.StreamHandler", "formatter": "plain"}}}
AUTHENTICATION_BACKENDS = ["oscar.apps.customer.auth_backends.EmailBackend"]
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]  # The default is slow.
HAYSTACK_CONNECTIONS = {"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}}
EMAIL_BACKEND = "django.core.mail.backends.locmem.EmailBackend"
ALLOWED_HOSTS = ["127.0.0.1"]
MEDIA_ROOT = os.environ["MEDIA_ROOT"]
ROOT_URLCONF = os.environ.get("URLCONF", "urls")
SECRET_KEY = "only for tests"
SITE_ID = 1
STATIC_URL = "/static/"
OSCAR_ALLOW_ANON_CHECKOUT = True
OSCAR_DEFAULT_CURRENCY = "EUR"
