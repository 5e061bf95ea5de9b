-- leave.sh runs this in each database of the successor. It fails if that server could not read the data correctly.
-- The connection itself fails if the machine lacks the locale of the database.
\ir collations.sql
\ir needs.sql
\out /dev/null

-- A comparison loads the locale of its collation, and fails if the machine lacks that.
select format('select ''a'' < ''b'' collate %s', oid::regcollation) from pg_collation where oid = any (:'used') \gexec

-- start.sh goes by the versions of the libraries, and here PostgreSQL's own records have to agree.
select format('do %L', format('begin raise %L, %L; end', 'the version of % has changed; use REINDEX, and then REFRESH VERSION',
	format('the collation %s in the database %I', oid::regcollation, current_database())))
from pg_collation
where oid = any (:'used') and oid = any (:'stale') and current_setting('scripts.pending_step', true) is distinct from 'rebuild' \gexec
