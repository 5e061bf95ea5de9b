-- start.sh runs this in each database of a primary whose indexes were built with another C library or ICU.
\ir collations.sql

-- These collations sort by code points, without a library.
select array_agg(c.oid) || 0::oid as plain from pg_collation c, pg_database d
where datname = current_database() and case collprovider
	when 'd' then coalesce(to_jsonb(d) ->> 'datlocprovider', 'c') || datcollate ~ '^(b.*|cC|cPOSIX)$'
	when 'c' then collcollate in ('C', 'POSIX')
	else collprovider = 'b' end \gset

-- An index is left alone only if it cannot depend on a library: it is a B-tree over whole columns, whose collations are
-- plain, and whose types are built in and contain no further text. The functions in an index may need the usual search path.
select format('reset search_path; reindex index %s; set search_path = pg_catalog', indexrelid::regclass)
from pg_index join pg_class on oid = indexrelid
where relkind = 'i' and relpersistence <> 't' and indisvalid and relnamespace <> 'pg_catalog'::regnamespace and not (
	relam = (select oid from pg_am where amname = 'btree') and indexprs is null and indpred is null
	and indcollation::oid[] <@ :'plain'
	and not exists (
		select from pg_opclass o join pg_type t on t.oid = opcintype
		where o.oid = any (indclass) and (opcnamespace <> 'pg_catalog'::regnamespace or typtype = 'p' or typname = 'jsonb')))
order by indexrelid \gexec

select format('alter collation %s refresh version', oid::regcollation) from pg_collation
where oid = any (:'stale') and collprovider <> 'd' and to_regcollation(oid::regcollation::text) = oid \gexec
select format('alter database %I refresh collation version', current_database()) where :'default_is_stale' \gexec
