"""Customers of django-oscar buy the same three products during faults. Each order is stored once, and has one hook and one mail.

Oscar catches the errors of a checkout, and sends its mail before the commit. So even a repeatable checkout can fail after that mail.
"""
import functools
import logging
import random
import re

import django
import oscar
from django.apps import apps
from django.conf import settings
from django.core import mail
from django.core.management import call_command
from django.db import transaction
from django.urls import clear_url_caches, include, path
from oscar import defaults
from pycluster import Cluster, electing
from pyscript import arguments, expect, folder_in_memory, run
from pysettings import HTTPS, Settings
from site_visitors import RETRY, Visitor, as_repeatable, database, visit_during_faults

ADDRESS = {"first_name": "A", "last_name": "B", "line1": "1 Road", "line4": "Town", "postcode": "N1 9GU", "country": "GB"}
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware", "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware", "django.contrib.messages.middleware.MessageMiddleware",
    "oscar.apps.basket.middleware.BasketMiddleware", RETRY,
]
PROCESSORS = [
    "django.template.context_processors.request", "django.contrib.auth.context_processors.auth", "django.contrib.messages.context_processors.messages",
    "oscar.apps.search.context_processors.search_form", "oscar.apps.checkout.context_processors.checkout", "oscar.core.context_processors.metadata",
]
urlpatterns = []


class Customer(Visitor):
    def __init__(self, user, products, *, is_repeated):
        super().__init__(user.username, user)
        self.products, self.is_repeated = products, is_repeated

    def post(self, url, data, *, sends_mail=False):
        return self.send("/again" * self.is_repeated + url, data, may_fail=sends_mail or not self.is_repeated)

    def visit(self):
        product = random.choice(self.products)
        # This GET counts the product's views.
        self.send(product.get_absolute_url())
        if not (self.post(f"/basket/add/{product.pk}/", {"quantity": 1}) and self.post("/checkout/shipping-address/", ADDRESS)):
            return None
        self.send("/checkout/shipping-method/")
        if not (response := self.post("/checkout/preview/", {"action": "place_order"}, sends_mail=True)):
            return None
        expect("thank-you" in response.get("Location", ""), f"a checkout has status {response.status_code}")
        return self.client.session["checkout_order_id"]


def create_site(folder, cluster):
    settings.configure(
        **{name: value for name, value in vars(defaults).items() if name.isupper()},
        DATABASES={"default": database(cluster)}, INSTALLED_APPS=[*oscar.INSTALLED_APPS, "sorl.thumbnail"], MIDDLEWARE=MIDDLEWARE,
        TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True, "OPTIONS": {"context_processors": PROCESSORS}}],
        HAYSTACK_CONNECTIONS={"default": {"ENGINE": "haystack.backends.simple_backend.SimpleEngine"}},
        EMAIL_BACKEND="django.core.mail.backends.locmem.EmailBackend",
        SECRET_KEY="key", ALLOWED_HOSTS=["*"], SITE_ID=1, ROOT_URLCONF=__name__, STATIC_URL="/static/", MEDIA_URL="/media/", MEDIA_ROOT=folder,
    )
    django.setup()
    logging.disable()
    # The tables come straight from the models, because the migrations take minutes.
    settings.MIGRATION_MODULES = dict.fromkeys(apps.app_configs)
    call_command("migrate", run_syncdb=True, verbosity=0)
    urlpatterns.extend([path("i18n/", include("django.conf.urls.i18n")), path("", include(apps.get_app_config("oscar").urls[0]))])


def objects(model):
    return apps.get_model(model).objects


def buy_during_faults(cluster):
    from oscar.apps.order.signals import order_placed

    def add_hook(order, **_):
        transaction.on_commit(functools.partial(hooks.append, order.pk))

    objects("address.Country").create(iso_3166_1_a2="GB", printable_name="UK", name="UK", is_shipping_country=True)
    kind, partner = objects("catalogue.ProductClass").create(name="Book"), objects("partner.Partner").create(name="Press")
    products = [objects("catalogue.Product").create(title=f"Book {number}", product_class=kind) for number in range(3)]
    for it in products:
        objects("partner.StockRecord").create(product=it, partner=partner, partner_sku=it.title, price=10, num_in_stock=100_000)
    urls = ["/checkout/shipping-address/", "/checkout/preview/", *(f"/basket/add/{it.pk}/" for it in products)]
    urlpatterns[:0] = map(as_repeatable, urls)
    clear_url_caches()
    users = [objects("auth.User").create_user(f"u{number}", f"u{number}@example.com") for number in range(4)]
    hooks, customers = [], [Customer(user, products, is_repeated=number > 0) for number, user in enumerate(users)]
    order_placed.connect(add_hook)
    # The first view of a product links an image, which threads cannot do at once.
    customers[0].send(products[0].get_absolute_url())
    visit_during_faults(cluster, customers)

    acknowledged = sorted(order for it in customers for order in it.acknowledged)
    numbers = dict(objects("order.Order").values_list("pk", "number"))
    expect(sorted(numbers) == sorted(hooks) == acknowledged, f"{acknowledged} were acknowledged, {numbers} are stored, and {hooks} had hooks")
    # The customer orders again after a failed checkout, and that basket has the same number.
    failed = sum(count for it in customers for url, count in it.lost.items() if "preview" in url)
    mailed = [re.search(r"\d+", it.subject)[0] for it in mail.outbox]
    expect(set(mailed) >= set(numbers.values()) and len(mailed) <= len(numbers) + failed, f"{numbers} are stored, and {mailed} were mailed")
    sold = sum(objects("order.Line").values_list("quantity", flat=True))
    allocated = sum(it.num_allocated or 0 for it in objects("partner.StockRecord").all())
    expect(sold == allocated, f"{sold} books are sold, and {allocated} allocated")
    print(f"{len(numbers)} orders are stored once, with {len(hooks)} hooks and {len(mailed)} mails")


def main():
    server = arguments(__doc__).parse_args().server
    with folder_in_memory() as folder, Cluster(electing(Settings(server, folder, HTTPS).nodes(3))) as cluster:
        create_site(folder, cluster)
        buy_during_faults(cluster)
        cluster.verify()


if __name__ == "__main__":
    run(main)
