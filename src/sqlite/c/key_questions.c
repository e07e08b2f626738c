//! Checks foreign keys, and fails a statement in place of running their actions. See
//! `key_questions.rs`.

void ferrolite_ask_about_keys(sqlite3 *db, int on, int expires) {
    if (on == ((db->flags & FERROLITE_AsksAboutKeys) != 0)) return;
    db->flags ^= FERROLITE_AsksAboutKeys;
    if (expires) sqlite3ExpirePreparedStatements(db, 0);
}

// Apart from their errors, the keys count as off: for the PRAGMA, and for a legacy RENAME.
static u64 ferrolite_shown_flags(sqlite3 *db) {
    return db->flags & FERROLITE_AsksAboutKeys ? db->flags & ~(u64)SQLITE_ForeignKeys : db->flags;
}

// "no such table" would not tell that a key is the cause.
static void ferrolite_explain_parent(Parse *parse, FKey *key) {
    if (!(parse->db->flags & FERROLITE_AsksAboutKeys)) return;
    sqlite3ErrorMsg(parse, "foreign key mismatch - \"%w\" referencing \"%w\", which does not exist",
                    key->pFrom->zName, key->zTo);
}

static void ferrolite_delete_probe(sqlite3 *db, void *probe) {
    fkTriggerDelete(db, probe);
}

// The trigger of RESTRICT, with another text. The key keeps its own trigger for other statements.
static Trigger *ferrolite_probe(Parse *parse, Table *parent, FKey *key, ExprList *changes) {
    sqlite3 *db = parse->db;
    int at = changes != 0;
    u8 action = key->aAction[at];
    Trigger *cached = key->apTrigger[at];
    u64 defers = db->flags & SQLITE_DeferFKs;
    key->aAction[at] = OE_Restrict;
    key->apTrigger[at] = 0;
    db->flags ^= defers;
    Trigger *probe = fkActionTrigger(parse, parent, key, changes);
    db->flags ^= defers;
    key->aAction[at] = action;
    key->apTrigger[at] = cached;
    if (!probe) return 0;
    char *text = sqlite3MPrintf(db, "a foreign key would %s rows of %s",
                                action == OE_Cascade && !at ? "delete" : "change", key->pFrom->zName);
    Expr *raise = sqlite3PExpr(parse, TK_RAISE, sqlite3Expr(db, TK_STRING, text ? text : ""), 0);
    sqlite3DbFree(db, text);
    if (raise) {
        Expr **result = &probe->step_list->pSelect->pEList->a[0].pExpr;
        raise->affExpr = OE_Abort;
        sqlite3ExprDelete(db, *result);
        *result = raise;
    }
    return sqlite3ParserAddCleanup(sqlite3ParseToplevel(parse), ferrolite_delete_probe, probe);
}

// Whether a DELETE or DROP TABLE fails anyway unless it deletes a row's children too. They are in
// the same table then, and nothing else can give them a parent before the key is checked.
static int ferrolite_needs_no_action(Parse *parse, Table *parent, FKey *key) {
    if (key->pFrom != parent || parse->pToplevel) return 0;
    if (parse->disableTriggers) return 1;
    if (key->isDeferred || parse->db->flags & SQLITE_DeferFKs) return 0;
    for (Trigger *it = sqlite3TriggerList(parse, parent); it; it = it->pNext) {
        if (it->op == TK_DELETE && !it->bReturning) return 0;
    }
    return 1;
}

static Trigger *ferrolite_key_action(
    Parse *parse, Table *parent, FKey *key, ExprList *changes, int is_replaced
) {
    int action = key->aAction[changes != 0];
    if (!(parse->db->flags & FERROLITE_AsksAboutKeys) || action == OE_None || action == OE_Restrict) {
        return fkActionTrigger(parse, parent, key, changes);
    }
    if (!changes && !is_replaced && ferrolite_needs_no_action(parse, parent, key)) {
        sqlite3MayAbort(parse);
        return 0;
    }
    return ferrolite_probe(parse, parent, key, changes);
}
