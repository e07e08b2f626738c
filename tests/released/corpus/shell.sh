# Every command and output mode of the shell, every way to feed it, and what people type from habit.
# shellcheck shell=bash

## start
ferrolite serve -node-id n1 -changes-size 64MB data

## set up
ferrolite shell <<'SQL'
CREATE TABLE t(id INTEGER PRIMARY KEY, name TEXT, weight REAL, photo BLOB);
CREATE INDEX names ON t(name);
CREATE TABLE child(t REFERENCES t ON DELETE CASCADE);
CREATE VIEW heavy AS SELECT name FROM t WHERE weight > 5;
INSERT INTO t VALUES (1, 'fiona', 4.0, x'00ff'), (2, 'a,"b"|c' || char(10, 9) || 'é猫', 1e100, NULL), (3, '=1+1', -0.5, x''), (4, '', NULL, NULL);
INSERT INTO child VALUES (1);
.backup start.sqlite
SQL
# Runs the script on stdin in each way, and shows what it leaves behind.
each_way() {
    local way
    cat >script.sql
    for way in 'ferrolite shell -list <script.sql' 'ferrolite shell -list -bail ".read script.sql"' 'rqlite <script.sql'; do
        eval "$way" 2>errors
        echo "status $? of $way"
        cat errors >&2
        ferrolite shell -list -noheader 'SELECT (SELECT group_concat(id) FROM t), (SELECT count(*) FROM child), group_concat(name) FROM sqlite_schema'
        ferrolite shell '.restore start.sqlite' &>/dev/null
    done
}
modes=(table column csv tsv spreadsheet json line list markdown insert)

## every command is in this file
for name in $(ferrolite shell .help | grep -o '^\.[a-z]*'); do
    grep -qF -- "$name" "$CORPUS/shell.sh" || { echo "the corpus lacks $name" >>page.log && exit 1; }
done

## modes as flags
for mode in "${modes[@]}"; do
    ferrolite shell "-$mode" 'SELECT * FROM t' 'SELECT 1 AS a, 9223372036854775807 AS a' 'SELECT * FROM t WHERE 0'
    ferrolite shell "-$mode" -noheader 'SELECT * FROM t' 'UPDATE t SET id = id' 'UPDATE t SET id = id WHERE id = 1 RETURNING name'
done

## modes as commands
for mode in "${modes[@]}" 'insert pets' box tabs; do
    ferrolite shell ".mode $mode" .mode '.nullvalue -' '.blobarray on' 'SELECT * FROM t' '.headers off' 'SELECT 1'
done

## settings
ferrolite shell .show '.maxrows 2' .maxrows '.changes on' '.forcewrites on' '.bail on' .show 'UPDATE t SET id = id'

## timer
ferrolite shell -list '.timer on' 'SELECT 1' '.timer off' 'SELECT 2'

## consistency
for level in none weak linearizable strong auto wrong; do ferrolite shell -list ".consistency $level" .consistency 'SELECT 1'; done

## schema
ferrolite shell .tables '.tables t%' .tab .schema '.schema t' .indexes '.indexes t' '.schema nothing'

## commands of other shells as arguments
ferrolite shell '\d' '\dt' '\d t' 'DESCRIBE t' 'SHOW TABLES' '\x' 'SELECT 1' '\q'

## commands of psql in a script
each_way <<'SQL'
\x
SELECT name FROM t WHERE id = 1;
\d t
SQL

## output to files and programs
for type in csv tsv json md sql txt; do ferrolite shell ".once out.$type" 'SELECT * FROM t' 'SELECT 1' && cat "out.$type"; done
ferrolite shell -csv '.output "all of it"' 'SELECT 1' 'SELECT 2' .output 'SELECT 3' '.once |tr a-z A-Z' 'SELECT name FROM t' && cat 'all of it'

## dump, restore and boot
ferrolite shell .dump '.dump part.sql t' '.dump all.sql' && cat part.sql
ferrolite shell 'DROP VIEW heavy' 'DROP TABLE child' 'DROP TABLE t' '.restore all.sql' .tables '.boot start.sqlite' .tables

## import
printf '7;x\n8;y\n' >rows.csv
ferrolite shell -list '.import --dry-run rows.csv' '.import --csv --separator ; --header 0 rows.csv r' '.import --skip 1 rows.csv r' 'SELECT * FROM r' 'DROP TABLE r'

## the node
ferrolite shell -csv .ready .leader .nodes '.nodes all' .extensions .activity
ferrolite shell '.status store' | grep -w state
ferrolite shell .expvar >counters && [ -s counters ]

## maintenance
for command in .snapshot '.snapshot 1' .reap .stepdown '.stepdown n9' '.remove n9' '.cancel 1' '.sysdump state.json'; do
    ferrolite shell "$command"
    echo "status $? of $command"
done

## watch changes
timeout 60 ferrolite shell -csv '.changes t' >seen 2>/dev/null &
until grep -q -- '-> 7' seen; do ferrolite shell 'UPDATE t SET weight = '{6,7}' WHERE id = 4' && sleep 0.2; done >/dev/null
kill $! && grep -m 1 -- '-> 7' seen | cut -d ' ' -f 2- && ferrolite shell '.restore start.sqlite'

## exit status
for command in .quit '.exit 3' '.quit 4' .tabels '.mode wrong' '.read nothing' 'SELEC 1' "SELECT 'open" '' ';'; do
    ferrolite shell -list "$command" 'SELECT 1'
    echo "status $? of $command"
done

## addresses
for address in localhost:4001 http://localhost:4001/ '-H localhost -p 4001 -s http -P / -t 5s' '--host=localhost --port=4001' '-p 4009 -a localhost:4001'; do
    eval "ferrolite shell -list $address 'SELECT 1'"
done
RQLITE_HOST=http://localhost:4001 rqlite <<<'SELECT 1'

## no node
ferrolite shell -p 4009 'SELECT 1'

## a pipe, and a reader that leaves
printf 'SELECT 1; SELECT\n2;\nSELECT 3' | ferrolite shell -list
ferrolite shell -list 'WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 50000) SELECT i FROM n' | head -n 2

## a terminal
printf '%s\n' '.output typed.csv' 'BEGIN;' 'DELETE FROM t' 'WHERE id > 1;' 'SELECT count(*) FROM t;' 'ROLLBACK;' 'SELECT count(*) FROM t;' .quit |
    TERM=dumb script -qec 'ferrolite shell' /dev/null >/dev/null && cat typed.csv

## line ends and a byte order mark
printf '\xef\xbb\xbfSELECT 1;\r\n.tables\r\nSELECT 2;\r\n' | each_way

## comments and triggers
each_way <<'SQL'
-- a comment; with a semicolon
/* .tables */ SELECT ';' AS "a;b"; -- another
CREATE TRIGGER kept AFTER DELETE ON t BEGIN INSERT INTO child VALUES (NULL); END;
DELETE FROM t WHERE id = 4;
SQL

## an error in a script
each_way <<'SQL'
DELETE FROM t WHERE id = 4;
INSERT INTO t(id) VALUES (1);
DELETE FROM t WHERE id = 3;
SQL

## spellings of a transaction
for begin in BEGIN 'begin transaction' 'BEGIN IMMEDIATE' 'BEGIN EXCLUSIVE' 'BEGIN CONCURRENT' 'START TRANSACTION'; do
    each_way <<<"$begin;"$'\nDELETE FROM t WHERE id = 4;\nSELECT count(*) FROM t;\nEND;'
done

## BEGIN WORK
each_way <<'SQL'
BEGIN WORK;
DELETE FROM t;
ROLLBACK WORK;
BEGIN TRAN;
DELETE FROM t WHERE id = 4;
COMMIT TRAN;
SQL

## a mistyped BEGIN
each_way <<<$'BEGIN IMEDIATE;\nDELETE FROM t WHERE id = 4;\nCOMMIT;\nDELETE FROM t WHERE id = 3;'

## lines without semicolons
each_way <<<$'DELETE FROM t WHERE id = 4\n.tables\nBEGIN\nDELETE FROM t WHERE id = 3\nCOMMIT\nSELECT count(*) FROM t'

## a transaction on one line
each_way <<<'BEGIN; DELETE FROM t WHERE id = 4; COMMIT;'

## an error in a transaction
each_way <<'SQL'
BEGIN;
DELETE FROM t WHERE id = 4;
INSERT INTO t(id) VALUES (1);
COMMIT;
SQL

## a transaction without an end
each_way <<<$'COMMIT;\nBEGIN;\nDELETE FROM t;'

## savepoints
each_way <<'SQL'
BEGIN;
SAVEPOINT a;
DELETE FROM t;
ROLLBACK TO a;
DELETE FROM t WHERE id = 4;
RELEASE a;
COMMIT;
SQL

## RETURNING last_insert_rowid()
each_way <<'SQL'
INSERT INTO t(name) VALUES ('a');
INSERT INTO t(name) VALUES ('b') RETURNING last_insert_rowid();
SQL

## changes() of an earlier statement
each_way <<<$'DELETE FROM t WHERE id = 4;\nSELECT changes();'

## PRAGMA foreign_keys
each_way <<<$'PRAGMA foreign_keys=ON;\nPRAGMA foreign_keys;\nDELETE FROM t WHERE id = 1;'

## other PRAGMAs
each_way <<<$'PRAGMA journal_mode=WAL;\nPRAGMA synchronous=OFF;\nPRAGMA cache_size=100;\nPRAGMA user_version=7;\nPRAGMA table_info(t);\nPRAGMA integrity_check;'

## a table rebuild
each_way <<'SQL'
PRAGMA foreign_keys=ON;
BEGIN;
CREATE TABLE fresh(id INTEGER PRIMARY KEY, name TEXT);
INSERT INTO fresh SELECT id, name FROM t;
DROP VIEW heavy;
DROP TABLE t;
ALTER TABLE fresh RENAME TO t;
COMMIT;
SQL

## a referenced table is dropped
each_way <<<$'PRAGMA foreign_keys=ON;\nBEGIN;\nDROP VIEW heavy;\nDROP TABLE t;\nCOMMIT;'

## texts in double quotes
each_way <<<$'INSERT INTO t(name) VALUES ("ann");\nINSERT INTO t(name) SELECT "bob" FROM child;'

## a missing column in double quotes
each_way <<<'INSERT INTO t(name) SELECT "name" FROM child;'

## temporary tables, plans and upkeep
each_way <<'SQL'
BEGIN; CREATE TEMP TABLE x AS SELECT 1 AS a; SELECT * FROM x; COMMIT;
EXPLAIN QUERY PLAN SELECT * FROM t WHERE name = 'a';
ANALYZE;
VACUUM;
SQL

## commands under the name rqlite
printf '%s\n' .tables .schema .indexes .ready .leader .consistency '.timer off' '.mode csv' 'SELECT * FROM t' .dump .wrong exit | rqlite
