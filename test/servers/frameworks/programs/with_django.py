import sys
from os import environ as env

import django
from django.conf import settings
from django.db import connection, models, transaction

settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "app", "HOST": "127.0.0.1", "PORT": env["DB_PORT"],
    "USER": env["DB_USER"], "PASSWORD": env["DB_PASSWORD"],
}})
django.setup()


class Order(models.Model):
    item = models.CharField(max_length=64)

    class Meta:
        app_label = "shop"
        db_table = "orders"


with connection.cursor() as cursor:
    cursor.execute(env["SET_TENANT"])

for line in sys.stdin:
    item = line.strip()
    with transaction.atomic():
        Order.objects.bulk_create(Order(item=item) for _ in range(5))
        with transaction.atomic():
            Order.objects.create(item=item)
    # Outside a transaction, iterator() declares a cursor WITH HOLD, and closes it at its end.
    count = sum(1 for _ in Order.objects.filter(item=item).iterator())
    with connection.cursor() as cursor:
        cursor.execute(env["FACTS"])
        print(cursor.fetchone()[0], count, sep="\t", flush=True)
