-- fit.sql and rebuild.sql both begin with this file. It sets these variables for the present database:
--
--   stale             the collations whose version on this machine is not the one that the database has recorded
--   default_is_stale  whether that is true of the database's own collation, which PostgreSQL 14 cannot tell
--
-- It fails if the rows of a table may now belong to other partitions, because no rebuild of an index moves them.
set search_path = pg_catalog;
set client_min_messages = error;

select :SERVER_VERSION_NUM >= 150000 as records_default, false as default_is_stale \gset
\if :records_default
	select coalesce(datcollversion <> pg_database_collation_actual_version(oid), false) as default_is_stale
	from pg_database where datname = current_database() \gset
\endif

select coalesce(array_agg(oid), '{}') as stale from pg_collation
where case when collprovider = 'd' then :'default_is_stale' else collversion <> pg_collation_actual_version(oid) end \gset

select format('do %L', format('begin raise %L, %L; end', 'the sort order has changed for the partition key of %',
	format('%s in the database %I', partrelid::regclass, current_database())))
from pg_partitioned_table join pg_collation on oid = any (partcollation)
where oid = any (:'stale') and (partstrat = 'r' or not collisdeterministic) \gexec
