"""Optuna and Flask-Security under concurrent load, as they come from PyPI. Prints their failed requests and lost updates.

    sqlalchemy_apps.py --server BINARY [--query OPTIONS_OF_THE_URL]

Exit status 0 if no update is lost, and no request has failed that shares no row with another.
"""
import collections
import contextlib
import logging
import multiprocessing
import sys
import time
import warnings

import flask
import flask_security
import flask_sqlalchemy
import optuna
import sqlalchemy
from flask_security.models import fsqla_v3
from pycluster import Cluster, electing
from pyscript import arguments, folder_in_memory
from pysettings import HTTPS, Settings

WORKERS, ROUNDS = 8, 15
PASSWORD = "a long password"


def counted(outcomes, request):
    try:
        request()
        outcomes["ok"] += 1
    except Exception as error:  # noqa: BLE001
        outcomes[type(getattr(error.__cause__ or error, "orig", error.__cause__ or error)).__name__] += 1


def tune(url, worker):
    def objective(trial):
        loss = trial.suggest_float("x", -1, 1) ** 2 + trial.suggest_int("y", 0, 9) + trial.suggest_categorical("z", [0, 1])
        trial.set_user_attr("worker", worker)
        trial.study.set_user_attr("last", trial.number)
        for step in range(2):
            trial.report(loss, step)
        return loss

    outcomes = collections.Counter()
    storage = optuna.storages.RDBStorage(url, heartbeat_interval=1, grace_period=600)
    study = optuna.create_study(storage=storage, study_name="shared", load_if_exists=True, sampler=optuna.samplers.RandomSampler())
    for _ in range(ROUNDS):
        counted(outcomes, lambda: study.optimize(objective, n_trials=1))
    return outcomes


def site(url):
    app = flask.Flask(__name__)
    app.config.update(
        SQLALCHEMY_DATABASE_URI=url, SECRET_KEY="secret", TESTING=True, WTF_CSRF_ENABLED=False, SECURITY_PASSWORD_HASH="plaintext",
        SECURITY_TRACKABLE=True, SECURITY_REGISTERABLE=True, SECURITY_SEND_REGISTER_EMAIL=False,
        SECURITY_EMAIL_VALIDATOR_ARGS={"check_deliverability": False},
    )
    db = flask_sqlalchemy.SQLAlchemy(app)
    fsqla_v3.FsModels.set_db_info(db)
    role, user = type("Role", (db.Model, fsqla_v3.FsRoleMixin), {}), type("User", (db.Model, fsqla_v3.FsUserMixin), {})
    flask_security.Security(app, flask_security.SQLAlchemyUserDatastore(db, user, role))
    app.route("/")(flask_security.auth_required()(lambda: flask_security.current_user.email))
    with app.app_context():
        db.create_all()
        db.engine.dispose()
    return app


def post(client, path, name):
    response = client.post(path, json={"email": f"{name}@example.com", "password": PASSWORD, "password_confirm": PASSWORD})
    assert response.status_code == 200, response.text


def visit(app, name, registers):
    def request():
        client = app.test_client()
        post(client, "/login", name)
        assert client.get("/").text == f"{name}@example.com"

    outcomes = collections.Counter()
    if registers:
        post(app.test_client(), "/register", name)
    for _ in range(ROUNDS):
        counted(outcomes, request)
    return outcomes


def together(work):
    results = multiprocessing.Queue()
    workers = [multiprocessing.get_context("fork").Process(target=lambda n=n: results.put(work(n))) for n in range(WORKERS)]
    began = time.monotonic()
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
        assert worker.exitcode == 0
    return sum((results.get() for _ in workers), collections.Counter()), time.monotonic() - began


def report(name, outcomes, seconds, stored):
    """Returns the numbers of failed requests and of lost updates."""
    done = outcomes.pop("ok", 0)
    print(f"{name}: {done} succeeded in {seconds:.1f} s, {outcomes.total()} failed {dict(outcomes)}, {done - stored} updates lost", flush=True)
    return outcomes.total(), done - stored


def main():
    def scalar(sql):
        with sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool).connect() as connection:
            return connection.exec_driver_sql(sql).scalar()

    parser = arguments(__doc__)
    parser.add_argument("--query", default="")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)
    warnings.simplefilter("ignore", optuna.exceptions.ExperimentalWarning)
    with contextlib.ExitStack() as stack:
        settings = Settings(options.server, stack.enter_context(folder_in_memory()), HTTPS, logs_in=True)
        cluster = stack.enter_context(Cluster(electing(settings.nodes(3))))
        url = settings.as_app(f"sqlite+ferrolite://?{options.query}") + "".join(f"&host=localhost:{node.port}" for node in cluster.nodes)
        optuna.storages.RDBStorage(url).engine.dispose()
        trials = "SELECT count(DISTINCT number) FROM trials t WHERE state = 'COMPLETE' AND 3 = (SELECT count(*) FROM trial_params WHERE trial_id = t.trial_id)"
        _, lost_trials = report("Optuna, one study", *together(lambda n: tune(url, n)), scalar(trials))
        app = site(url)
        logins = "SELECT sum(login_count - 1) FROM user WHERE email LIKE '{}%'".format
        own = report("Flask-Security, own accounts", *together(lambda n: visit(app, f"own{n}", True)), scalar(logins("own")))
        post(app.test_client(), "/register", "shared")
        with app.app_context():
            app.extensions["sqlalchemy"].engine.dispose()
        _, lost_logins = report("Flask-Security, one account", *together(lambda _: visit(app, "shared", False)), scalar(logins("shared")))
    sys.exit(any([*own, lost_trials, lost_logins]))


if __name__ == "__main__":
    main()
