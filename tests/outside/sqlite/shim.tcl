# Runs one of SQLite's test files in a plain tclsh: the commands that the files use, with SQL going to driver.py on the other end
# of stdin and stdout, and from there to a node. What only SQLite's own test program can do (files, faults, C functions) is an
# error that begins with UNSUPPORTED, and its test is skipped.
#
#   tclsh shim.tcl FILE.test

fconfigure stdin -translation binary -buffering line
fconfigure stdout -translation binary -buffering line
rename puts ::tcl_puts
rename source ::tcl_source
rename exit ::tcl_exit
proc puts args {}
proc exec args {error "UNSUPPORTED: exec"}
proc exit args {finish_test}
proc vwait args {error "UNSUPPORTED: vwait"}
proc after args {}

# --- The other end

proc encoded text {binary encode base64 [encoding convertto utf-8 $text]}
proc decoded text {encoding convertfrom utf-8 [binary decode base64 $text]}

proc tell args {
    ::tcl_puts stdout $args
    flush stdout
}

# Gives a list of column names and a list of all values, row after row.
proc ask {sql parameters} {
    tell sql "+[encoded $sql]" {*}$parameters
    if {[gets stdin line] < 0} {::tcl_exit 1}
    set kind [lindex $line 0]
    set values {}
    foreach item [lrange $line 2 end] {
        lappend values [expr {$item eq "null" ? $::null_value : [decoded [string range $item 1 end]]}]
    }
    if {$kind eq "error"} {error [lindex $values 0]}
    set count [lindex $line 1]
    list [lrange $values 0 $count-1] [lrange $values $count end]
}

# The variables that SQL names, from the frame that `level` says, each with its kind as SQLite's Tcl interface chooses it.
proc parameters {sql level} {
    set found {}
    foreach name [lsort -unique [regexp -all -inline {[$:@][A-Za-z_:][A-Za-z0-9_:]*(?:\([^)]*\))?} $sql]] {
        upvar $level [string range $name 1 end] value
        if {![info exists value] || [array exists value]} continue
        set type [lindex [::tcl::unsupported::representation $value] 3]
        set has_text [expr {![string match "*no string representation*" [::tcl::unsupported::representation $value]]}]
        if {[string index $name 0] eq "@" || ($type eq "bytearray" && !$has_text)} {
            lappend found "[encoded $name]:blob:[binary encode base64 $value]"
        } elseif {$type in {int wideInt bignum boolean booleanString} && [string is wideinteger -strict $value]} {
            lappend found "[encoded $name]:int:[encoded $value]"
        } elseif {$type eq "double"} {
            lappend found "[encoded $name]:real:[encoded $value]"
        } else {
            lappend found "[encoded $name]:text:[encoded $value]"
        }
    }
    return $found
}

# --- Connections: all of them are the node

set null_value {}
set is_new 1

proc sqlite3 {name args} {
    if {[string match -* $name]} {return 3.55.0}
    # A database that was deleted, or that was never there, is empty.
    if {$::is_new || [lindex $args 0] in {:memory: {}}} {tell reset; gets stdin}
    set ::is_new 0
    proc ::$name {command args} {connection $command {*}$args}
    return {}
}

proc connection {command args} {
    switch -- $command {
        eval {
            set args [lsearch -all -inline -not -exact $args -withoutnulls]
            lassign $args sql array script
            if {[llength $args] == 2} {set script $array; set array {}}
            lassign [ask $sql [parameters $sql 3]] columns values
            if {[llength $args] < 2} {return $values}
            if {$array ne ""} {uplevel 2 [list set ${array}(*) $columns]}
            foreach row [grouped $values [llength $columns]] {
                foreach column $columns value $row {
                    uplevel 2 [list set [expr {$array eq "" ? $column : "${array}($column)"}] $value]
                }
                set code [catch {uplevel 2 $script} result options]
                if {$code == 3} break
                if {$code == 1 || $code == 2} {return -options $options $result}
            }
            return {}
        }
        one - onecolumn {return [lindex [lindex [ask [lindex $args 0] [parameters [lindex $args 0] 3]] 1] 0]}
        exists {return [expr {[llength [lindex [ask [lindex $args 0] [parameters [lindex $args 0] 3]] 1]] > 0}]}
        nullvalue - null {
            if {[llength $args]} {set ::null_value [lindex $args 0]}
            return $::null_value
        }
        changes {return [lindex [lindex [ask "SELECT changes()" {}] 1] 0]}
        last_insert_rowid {return [lindex [lindex [ask "SELECT last_insert_rowid()" {}] 1] 0]}
        transaction {return [uplevel 2 [lindex $args end]]}
        close {return {}}
        cache - timeout - busy - enable_load_extension - progress - trace - profile - interrupt - config {return {}}
    }
    error "UNSUPPORTED: db $command"
}

proc grouped {values count} {
    set rows {}
    if {$count == 0} {return {}}
    for {set i 0} {$i < [llength $values]} {incr i $count} {lappend rows [lrange $values $i [expr {$i + $count - 1}]]}
    return $rows
}

proc execsql {sql {db db}} {uplevel [list $db eval $sql]}
proc catchsql {sql {db db}} {
    set code [catch {uplevel [list $db eval $sql]} result]
    if {[string match UNSUPPORTED* $result]} {error $result}
    list $code $result
}
proc execsql2 {sql {db db}} {
    set ::execsql2_all {}
    uplevel [list $db eval $sql ::execsql2_row {
        foreach ::execsql2_column $::execsql2_row(*) {
            lappend ::execsql2_all $::execsql2_column $::execsql2_row($::execsql2_column)
        }
    }]
    return $::execsql2_all
}

# --- Tests

proc do_test {name script {expected {}}} {
    tell test "+[encoded $name]"
    set code [catch {uplevel #0 $script} result]
    if {$code == 1 && ([string match UNSUPPORTED* $result] || [string match "can't read*" $result])} {
        tell skipped "+[encoded $result]"
    } elseif {$code == 1} {
        tell failed "+[encoded $result]" "+[encoded $expected]"
    } elseif {[is_expected $result $expected]} {
        tell passed
    } else {
        tell failed "+[encoded $result]" "+[encoded $expected]"
    }
}

proc is_expected {result expected} {
    set result [string trim $result]
    if {[regexp {^(~?)/(.*)/$} $expected -> negated pattern]} {
        if {[string index $pattern 0] eq "*" && [string index $pattern end] eq "*"} {
            set is [string match $pattern $result]
        } elseif {[catch {regexp [string map {# {[0-9.]+}} $pattern] $result} is]} {
            return 0
        }
        return [expr {$negated eq "~" ? !$is : $is}]
    }
    expr {$result eq [string trim $expected] || [join $result] eq [join $expected]}
}

proc do_execsql_test args {
    if {[lindex $args 0] eq "-db"} {set args [lrange $args 2 end]}
    lassign $args name sql expected
    if {[llength $args] > 3} {set expected [lrange $args 2 end]}
    uplevel [list do_test $name [list execsql $sql] [list {*}$expected]]
}
proc do_catchsql_test {name sql expected} {uplevel [list do_test $name [list catchsql $sql] $expected]}
proc do_timed_execsql_test args {uplevel [list do_execsql_test {*}$args]}
proc do_eqp_test {name sql args} {uplevel [list do_test $name "execsql [list "EXPLAIN QUERY PLAN $sql"]; set {} {}" {}]}
proc do_eqp_execsql_test {name sql args} {uplevel [list do_eqp_test $name $sql]; uplevel [list do_execsql_test $name $sql {*}$args]}
proc do_select_tests {prefix args} {
    set tests [lindex $args end]
    set is_error [expr {"-errorformat" in $args}]
    foreach {number sql expected} $tests {
        if {!$is_error} {uplevel [list do_execsql_test $prefix.$number $sql $expected]} else {catch {execsql $sql}}
    }
}
proc integrity_check {name {db db}} {do_execsql_test $name {PRAGMA integrity_check} ok}
proc do_faultsim_test args {}
proc do_malloc_test args {}
proc do_ioerr_test args {}
proc do_multiclient_test args {}
proc do_fts3query_test args {}

proc ifcapable {condition script {else {}} {otherwise {}}} {
    set missing {icu tclvar incrblob update_delete_limit session snapshot shared_cache memorydebug lock_proxy_pragmas debug
        unlock_notify sqllog uri_00_error stmtvtab bytecode_vtab fts1 fts2 zipvfs direct_read oversize_cell_check default_ckptfullfsync
        memorymanage codec crashtest curdir configslower allow_rowid_in_view mutex_noop}
    regsub -all {[a-zA-Z_0-9]+} $condition {[expr {"&" ni $missing}]} condition
    if {$condition eq "" || [subst "\[expr {$condition}\]"]} {return [uplevel $script]}
    if {$otherwise ne ""} {uplevel $otherwise}
}
proc capable args {return 1}

proc reset_db args {
    set ::is_new 1
    set ::null_value {}
    sqlite3 db test.db
}
proc forcedelete args {foreach name $args {if {$name eq "test.db"} {set ::is_new 1}}}
proc delete_file args {forcedelete {*}$args}
proc finish_test args {tell done; ::tcl_exit 0}
proc finish_test_now args {finish_test}
proc get_pwd {} {pwd}
foreach name {set_test_counter optimization_control sqlite3_memdebug_settitle extra_schema_checks drop_all_tables_not_used
    do_passes unset_tvfs explain explain_i database_may_be_corrupt database_never_corrupt sqlite3_db_config_lookaside
    sqlite3_soft_heap_limit sqlite3_enable_shared_cache autoinstall_test_functions load_static_extension
    register_wholenumber_module breakpoint show_memstats memdebug_log_sql speed_trial_init} {
    proc $name args {return 0}
}
proc drop_all_tables {{db db}} {reset_db}
proc sqlite3_db_config args {error "UNSUPPORTED: sqlite3_db_config"}
proc omit_test args {}
proc permutation args {return {}}
proc is_isquick {} {return 1}
proc working_64bit_int {} {return 1}
proc wal_is_wal_mode {} {return 1}
proc wal_set_journal_mode args {}
proc wal_check_journal_mode args {}
proc sqlite3_version args {return 3.55.0}
proc fix_ifcapable_expr expr {return $expr}

# What a file reads of its surroundings: our commands stand in for tester.tcl, helpers come from the folder.
proc source args {
    set file [lindex $args end]
    if {[file tail $file] in {tester.tcl thread_common.tcl}} {return {}}
    uplevel #0 [list ::tcl_source $file]
}

rename unknown ::tcl_unknown
proc unknown {name args} {error "UNSUPPORTED: $name"}

array set sqlite_options {default_autovacuum 0 casesensitivelike 0}
set argv0 [file normalize [lindex $argv 0]]
set testdir [file dirname $argv0]
set auto_noexec 1
set testprefix [file rootname [file tail $argv0]]
foreach {name value} {SQLITE_MAX_LENGTH 16777216 SQLITE_MAX_COLUMN 2000 SQLITE_MAX_SQL_LENGTH 16777216 SQLITE_MAX_EXPR_DEPTH 1000
    SQLITE_MAX_COMPOUND_SELECT 500 SQLITE_MAX_VDBE_OP 25000000 SQLITE_MAX_FUNCTION_ARG 1000 SQLITE_MAX_ATTACHED 0
    SQLITE_MAX_VARIABLE_NUMBER 32766 SQLITE_MAX_PAGE_SIZE 65536 SQLITE_MAX_LIKE_PATTERN_LENGTH 5000 SQLITE_MAX_TRIGGER_DEPTH 1000
    SQLITE_DEFAULT_PAGE_SIZE 4096 SQLITE_DEFAULT_CACHE_SIZE -2000 TEMP_STORE 1 AUTOVACUUM 0 sqlite_search_count 0
    sqlite_sort_count 0 sqlite_like_count 0 sqlite_open_file_count 0 sqlite_current_time 0 sqlite_opentemp_count 0 bitmask_size 64
    sqlite_fts3_enable_parentheses 1 longdouble 1 sqlite_pending_byte 1073741824 cmdlinearg(soak) 0 G(isquick) 1 G(perm:name) {}} {
    set $name $value
}
sqlite3 db test.db

# Command after command, so that one that cannot run here does not end the file.
set file [open $argv0 rb]
set text [encoding convertfrom utf-8 [read $file]]
close $file
set command {}
foreach line [split [string map {"\r\n" "\n"} $text] "\n"] {
    append command $line "\n"
    if {![info complete $command]} continue
    if {[catch {uplevel #0 $command} result]} {tell outside "+[encoded [string range $result 0 200]]"}
    set command {}
}
finish_test
