-- This prints the collations that a database uses, and its tables that are partitioned by text. It sets the variable "used".
set search_path = pg_catalog;

select array_agg(oid order by oid) as used from pg_collation where oid in (
	select attcollation from pg_attribute
	union select typcollation from pg_type
	union select unnest(partcollation) from pg_partitioned_table
	union select refobjid from pg_depend where refclassid = 'pg_collation'::regclass) \gset

select current_database(), :'used', array_agg(partrelid order by partrelid) from pg_partitioned_table where 0 <> any (partcollation);
