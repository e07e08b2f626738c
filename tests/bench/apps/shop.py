"""A Django shop under ATOMIC_REQUESTS, whose views wait for something else. ../versus/data.py has its tables."""
import random
import time
from collections.abc import Callable

import django
from django.conf import settings
from django.db import models
from django.http import HttpRequest, HttpResponse
from django.test import Client
from django.urls import URLPattern, path
from ferrolite.django.middleware import repeatable

ITEMS, POPULAR_ITEMS, SHARE_OF_PURCHASES = 200, 5, 0.2
urlpatterns: list[URLPattern] = []


def configure(is_postgres: bool, port: int) -> None:
    if is_postgres:
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "bench", "HOST": "127.0.0.1", "PORT": port}
    else:
        database = {"ENGINE": "ferrolite.django", "NAME": f"http://127.0.0.1:{port}"}
    settings.configure(DATABASES={"default": database | {"ATOMIC_REQUESTS": True, "CONN_MAX_AGE": None}}, ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"],
                       MIDDLEWARE=[] if is_postgres else ["ferrolite.django.middleware.RetryMiddleware"], SECRET_KEY="bench")
    django.setup()


def add_views(pause_s: float, purchases: list[int]) -> None:
    """Each run of the view that buys is noted in `purchases`."""
    class Item(models.Model):
        stock = models.IntegerField()

        class Meta:
            app_label = "shop"

    class Sale(models.Model):
        item = models.ForeignKey(Item, models.CASCADE)

        class Meta:
            app_label = "shop"

    def show(_: HttpRequest, number: int) -> HttpResponse:
        item = Item.objects.get(pk=number)
        time.sleep(pause_s)
        return HttpResponse(f"{item.stock} {item.sale_set.count()}")

    @repeatable
    def buy(request: HttpRequest, number: int) -> HttpResponse:
        purchases.append(number)
        item = Item.objects.get(pk=number)
        time.sleep(pause_s)
        item.stock -= int(request.POST["count"])
        item.save()
        Sale.objects.create(item=item)
        return HttpResponse("sold")

    urlpatterns.extend([path("show/<int:number>", show), path("buy/<int:number>", buy)])


def client(is_postgres: bool, port: int, pause_s: float, _: int) -> Callable[[], tuple[int, int]]:
    def visit() -> tuple[int, int]:
        purchases.clear()
        buys, number = random.random() < SHARE_OF_PURCHASES, random.randint(1, random.choice([POPULAR_ITEMS, ITEMS]))
        response = browser.post(f"/buy/{number}", {"count": 1}) if buys else browser.get(f"/show/{number}")
        assert response.status_code == 200, response
        return int(buys), len(purchases) - buys

    purchases: list[int] = []
    configure(is_postgres, port)
    add_views(pause_s, purchases)
    browser = Client()
    # The first request loads the rest of Django, and connects.
    browser.get("/show/1")
    return visit
