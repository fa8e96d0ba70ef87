from django.db import models


class Purchase(models.Model):
    """The name that a basket has in onced and at the provider. It is committed before the first charge."""

    basket = models.OneToOneField("basket.Basket", models.CASCADE, primary_key=True)
    number = models.CharField(max_length=128)

    objects = models.Manager()
