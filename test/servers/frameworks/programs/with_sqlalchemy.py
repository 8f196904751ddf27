import sys
from os import environ as env

from sqlalchemy import URL, create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]


engine = create_engine(
    URL.create("postgresql+psycopg", env["DB_USER"], env["DB_PASSWORD"], "127.0.0.1", int(env["DB_PORT"]), "app")
)
with engine.begin() as connection:
    connection.exec_driver_sql(env["SET_TENANT"])

for line in sys.stdin:
    item = line.strip()
    with Session(engine) as session, session.begin():
        # psycopg prepares a statement on the server when it has run five times.
        for _ in range(6):
            session.add(Order(item=item))
            session.flush()
        count = session.scalar(select(func.count()).where(Order.item == item))
        facts = session.connection().exec_driver_sql(env["FACTS"]).scalar()
    print(facts, count, sep="\t", flush=True)
