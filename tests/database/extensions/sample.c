// An extension of SQLite for tests. The numbers that it is compiled with make different files of it.
#include <stdlib.h>
#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT1

#ifndef EDITION
#define EDITION 1
#endif

#ifdef BORROWS
// Another extension has it.
int edition_of_sample(void);
#else
// Not static on purpose: two editions in one process must not take each other's functions.
int edition_of_sample(void) { return EDITION; }
#endif

static void rot13(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count;
    char *text = sqlite3_mprintf("%s", (const char *)sqlite3_value_text(values[0]));
    for (char *c = text; c && *c; c++) {
        char lower = (char)(*c | 32);
        if (lower >= 'a' && lower <= 'z') *c = (char)(*c + (lower < 'n' ? 13 : -13));
    }
    sqlite3_result_text(context, text, -1, sqlite3_free);
}

static void edition(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count, (void)values;
    sqlite3_result_int(context, edition_of_sample());
}

// Differs from process to process, and is not marked as deterministic.
static void place(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count, (void)values;
    sqlite3_result_int64(context, (sqlite3_int64)(unsigned long)context);
}

#ifdef UNSTABLE
#include <stdatomic.h>
#include <unistd.h>

static atomic_int calls;

// Gives another value in every process and on every call.
static void unstable(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count, (void)values;
    sqlite3_result_int64(context, (sqlite3_int64)getpid() * 1000000 + ++calls);
}

static void unstable_calls(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count, (void)values;
    sqlite3_result_int(context, calls);
}

// Writes, also inside a query.
static void order(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count, (void)values;
    sqlite3 *db = sqlite3_context_db_handle(context);
    sqlite3_result_int(context, sqlite3_exec(db, "INSERT INTO orders VALUES(7)", 0, 0, 0));
}

// Makes a statement take so many milliseconds on any machine.
static void pause_for(sqlite3_context *context, int count, sqlite3_value **values) {
    (void)count;
    sqlite3_sleep(sqlite3_value_int(values[0]));
    sqlite3_result_value(context, values[0]);
}
#endif

#ifdef NOCASE
static int compare_lengths(void *data, int a_bytes, const void *a, int b_bytes, const void *b) {
    (void)data, (void)a, (void)b;
    return a_bytes - b_bytes;
}
#endif

int sqlite3_extension_init(sqlite3 *db, char **error, const sqlite3_api_routines *api) {
    SQLITE_EXTENSION_INIT2(api);
    (void)error;
    int same = SQLITE_UTF8 | SQLITE_DETERMINISTIC;
    sqlite3_create_function(db, "rot13", 1, same, 0, rot13, 0, 0);
    sqlite3_create_function(db, "edition", 0, same, 0, edition, 0, 0);
#ifdef BORROWS
    sqlite3_create_function(db, "borrowed", 0, same, 0, edition, 0, 0);
#endif
#ifdef UNSTABLE
    sqlite3_create_function(db, "unstable", 0, SQLITE_UTF8, 0, unstable, 0, 0);
    sqlite3_create_function(db, "unstable_calls", 0, SQLITE_UTF8, 0, unstable_calls, 0, 0);
    sqlite3_create_function(db, "add_order", 0, SQLITE_UTF8, 0, order, 0, 0);
    sqlite3_create_function(db, "pause", 1, SQLITE_UTF8, 0, pause_for, 0, 0);
#endif
#ifdef ENDS
    exit(0);
#endif
#ifdef NOCASE
    sqlite3_create_collation(db, "NOCASE", SQLITE_UTF8, 0, compare_lengths);
#endif
#ifdef REMEMBERS
    // Makes a function if the database has a certain table.
    if (sqlite3_table_column_metadata(db, "main", "remembered", 0, 0, 0, 0, 0, 0) == SQLITE_OK)
        sqlite3_create_function(db, "remembered", 0, same, 0, edition, 0, 0);
#endif
#ifdef NAMESAKES
    sqlite3_create_function(db, "regexp", 2, same, 0, edition, 0, 0);
    sqlite3_create_function(db, "median", -1, same, 0, edition, 0, 0);
    sqlite3_create_function(db, "vector_distance_cos", 2, same, 0, edition, 0, 0);
    sqlite3_create_function(db, "reverse", -1, same, 0, edition, 0, 0);
    sqlite3_create_function(db, "var_pop", 1, same, 0, edition, 0, 0);
    sqlite3_create_function(db, "sha256", 1, SQLITE_UTF8, 0, edition, 0, 0);
    sqlite3_create_function(db, "uuid4", 0, SQLITE_UTF8, 0, edition, 0, 0);
#endif
#ifdef REPLACES
    sqlite3_create_function(db, "upper", 1, same, 0, rot13, 0, 0);
#endif
    return sqlite3_create_function(db, "place", 0, SQLITE_UTF8, 0, place, 0, 0);
}
