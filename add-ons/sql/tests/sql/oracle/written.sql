-- Difficult queries on the tables of data.rs, one in each line. They must give the result of PostgreSQL, unless the line ends
-- with "refused" (only PostgreSQL answers) or "invalid" (both report an error).

-- Intervals and times
select id from t where closed - at > interval '30 days'
select id from t where closed - at < interval '1 day'
select count(*) from t where now() + interval '100 years' - at > interval '7 days'
select interval '25 hours' > interval '1 day', interval '1 month' = interval '30 days', interval '1 year' > '364 days'
select id, extract(hour from closed - at), extract(day from closed - at), extract(epoch from closed - at) from t
select id, date_part('epoch', interval '1 day -23:00:00.015433' * n), date_part('second', interval '1.000007 s' * id), date_part('milliseconds', at + interval '1.000007 s' * id) from t
select count(distinct v) from (values (interval '1 day'), (interval '24 hours'), (interval '2 days')) l(v)
select interval '1' day, interval '-2' hour, interval '1.5 months', interval '0.3 years', interval '-1 day +2:30', interval '1d2h'
select interval '1 week 2 days ago', interval '100:00:00.000001', interval '0 s', interval '-1 mon 1 day -1 ms', '3 h'::interval
select interval '1.5' day -- refused
select interval '1-2' year to month -- refused
select interval 'P1D' -- refused
select id from t where at > '2026-03-01 09:00'
select id, at + interval '1 day', at - interval '1 month', at + '24 hours' from t
select timestamptz '2026-03-28 02:30' + interval '1 day', timestamptz '2026-10-24 02:30' + interval '1 day'
select timestamptz '2026-03-29 02:30', timestamptz '2026-10-25 02:30', timestamptz '2026-01-01 10:00 +0530'
select timestamptz '2150-07-01 12:00Z', timestamptz '1890-01-01 12:00Z', timestamptz '2026-1-5 9:00:00.1234567 UTC'
select id, iso::date, iso::timestamp, iso::timestamptz, at::time, date(at) from t
select id, date_bin('1 day', at, '2026-01-01'), date_bin('1 hour', at, timestamptz '2027-01-01 00:10') from t
select to_char(at, 'YYYY-MM'), count(*) from t group by 1 order by 1
select to_char(at, '%Y-%m') from t -- refused
select to_char(at, 'DDth') from t -- refused
select to_char(x, '999.99') from t -- refused
select id, age(closed, at), age(at::date, date '2025-12-31'), age(timestamp '2024-03-30', timestamp '2024-01-31 12:00') from t
select at at time zone 'CET' from t -- refused
select at at time zone '+02' from t -- refused
select 'yesterday'::date -- refused
select '03/04/2026'::date -- refused
select at::timestamp(0) from t -- refused
select '2026-02-30'::date -- invalid
select current_date - current_date, now() = current_timestamp, localtimestamp = now()::timestamp
select floor(extract(epoch from at) / 86400) * 86400 as time, count(*) from t group by 1 order by 1
select time '10:30', extract(epoch from time '10:30:01.5'), '2026-01-01 10:00'::time, time '10:00'::interval
select day, count(t.id) from generate_series(timestamptz '2026-03-27', '2026-03-31', interval '1 day') day left join t on date_trunc('day', at) = day group by day order by day
select * from generate_series(date '2026-01-31', date '2026-05-01', '1 month')

-- Numbers
select sum(id * 123456789)::float::bigint from t
select id, amount::numeric::bigint, x::bigint, x::int, x::numeric, amount::numeric(10, 1) from t
select id, round(amount::numeric * 0.075, 2), amount::numeric / 3, n / 2, n / 2.0, n % 3, -n % 3 from t
select 0.1 + 0.2, 0.1 + 0.2 = 0.3, 1.50, 1e3, 1.5e-3, .5, 5., 7 / 2, -7 / 2, 1 / 3.0, 100000 / 3.0, 0 / 3.0
select 2.5::int, 3.5::int, (-2.5)::int, 2.5::float::int, 3.5::float::int, round(2.5), round(2.5::float), round(-0.2::float)
select 1e15::float, 1e14::float, 0.0001::float, 0.00001::float, 1e100::float, 123456789.123456789::float::numeric
select 2147483647, 2147483648, 9223372036854775808, 99999999999999999999999999999999999999999 + 1
select 2147483647 + 1 -- invalid
select 9223372036854775807 + id from t -- invalid
select 40000::smallint -- invalid
select 1000::numeric(4, 2) -- invalid
select x / 0 from t -- invalid
select 1.0 / 0 -- invalid
select amount::bigint from t -- invalid
select id, case when n = 0 then null else 10 / n end, coalesce(id, 1 / (id - id)) from t
select sum(amount::numeric), avg(amount::numeric), avg(n), sum(x), avg(x), stddev(n), var_samp(amount::numeric) from t
select sum(case when b then 1 else 0 end) / count(*), sum(n) / count(*), sum(1), avg(1) from t
select sum(n), avg(n), count(n), min(s), string_agg(s, ','), array_agg(n), bool_and(b) from t where id < 0
select round(stddev(x)::numeric, 6), round(var_pop(x)::numeric, 4), stddev_samp(n) from t
select count(*) from (select distinct v from (values (1.0), (1.00), (1), (10), (9.5)) l(v)) d
select v from (values (10), (9.5), (-1), (-10.5), (0), (0.001), (null)) l(v) order by v
select 2 ^ 10, power(2, 0.5::float), exp(1), ln(10), log(1000), log10(100), pow(2, 3), sqrt(2), sqrt(2.0), mod(7, 4), ceiling(1.2), pi(), 6 & 3, +1
select random() < 1
select power(1.5, 2) -- refused
select ln(2.0) -- refused
select -2 ^ 2 -- refused
select 1.5::real -- refused
select 'NaN'::float -- refused
select 1 << 2 -- refused
select 1 = '1', 1.5 > '1.25', true = 't', ' 12 '::int, 'yes'::boolean, 1::boolean, true::int, true::text
select id from t where s = 10 -- invalid
select id from t where n -- invalid
select id from t where n = '1.5' -- invalid
select id from t where n < 2.5 and x > 1

-- Texts
select id from t where s similar to '%(failed|denied)%'
select id from t where s similar to 'login'
select id, s like 'a!%' escape '!', s like 'a\' escape '', s ~~ 'a%', s !~~* 'A%', s like s || '%' escape '' from t
select id, s like '%', s not like '%', s ilike '%SS%', s ~ '.*', s ~ '', s ~ '^(a|B)$' from t
select s ~ '\ba' from t -- refused
select s ~ '(a)\1' from t -- refused
select regexp_replace(s, 'a|ab', '') from t -- refused
select upper('straße é'), lower('İÉΣ'), initcap('o''neil van-der 1st'), length('é'), char_length('ab'), character_length(''), octet_length('é')
select 'a' || 1, 1.50 || 'a', 'a' || true, 'a' || null, concat('a', null, true, 1.0), concat_ws(null, 'a'), 'abcdef'::varchar(3)
select substring('hello' from 0 for 3), substring('hello' for 2), substr('hello', -1), position('l' in 'héllo'), trim(both 'x' from 'xax'), trim(leading 'x' from 'xax')
select lpad('abc', 2), rpad('a', 3), ascii('é'), chr(233), 'abc' ^@ 'a', E'a\tb', $$a'b$$, 'a''''b', 'a\''b'
select '\x00ff'::bytea, encode('ab'::bytea, 'hex'), length('\x00ff'::bytea), octet_length('é'::bytea), 'ab'::bytea::text
select format('%s-%s', s, n), quote_ident('a b') from t
select substr('a', 1, -1) -- invalid
select 'a'::char(3) -- refused
select s from t order by s collate "POSIX" -- refused
select md5(s) from t -- refused
select '127.0.0.1'::inet -- refused

-- JSON and arrays
select id from t where ship->'kg' > '9'
select id from t order by ship->'kg', id
select id from t order by tags::jsonb desc, id
select count(*) from t where tags::jsonb = '[ "a" ]' or tags::jsonb = '[]'
select '{"bb":1,"a":[1.50,1e2,"\u00e9\n"],"c":null,"a":{}}'::jsonb, '1.0'::jsonb = '1'::jsonb, 'null'::jsonb is null
select id, tags ? 'a', tags @> '["a"]', tags @> '"a"', ship @> '{"to":{"a":[{}]}}', tags ?| '{a,b}', ship ?& array['kg', 'to'] from t
select id, ship->'to', ship->>'to', ship#>>'{to,a,0}', ship#>'{to,zip}', ship->'kg'->0, tags->>-1, jsonb_array_length(tags) from t
select id, (ship->'kg')::numeric, (ship->'kg')::int from t where jsonb_typeof(ship->'kg') = 'number'
select id, jsonb_array_elements_text(tags), jsonb_array_elements(tags) from t
select tag, count(*) from (select jsonb_array_elements_text(tags) as tag from t) l group by tag order by tag
select distinct jsonb_object_keys(ship) from t
select value from jsonb_array_elements('[1, "a", null]')
select e from jsonb_array_elements_text('[1, "a", null]') e
select id, e from t, jsonb_array_elements_text(tags) e -- refused
select jsonb_array_length(ship) from t -- invalid
select (ship->'city')::int from t -- invalid
select '{"a": 1}'::json -- refused
select ship::jsonb || '{"a": 1}' from t -- refused
select array[1, 2.5, null], array['a b', '', 'NULL', 'c"'], '{1, 2}'::int[], array[]::text[], (array[5, 6])[2], (array[5, 6])[0], array['1']::int[]
select cardinality(array[1, null]), array_length(array[1], 1), array_length('{}'::int[], 1), array[1, 2] < array[1, 2, 0], array[1, null] = array[1, null]
select id, n = any (array[1, null]), n <> all ('{1,2}'), n > all ('{}'), 'a' = any (string_to_array(s, ',')) from t
select v from unnest(array[3, 1, null]) v
select unnest(string_to_array(s, ',')) from t
select array_agg(distinct n), array_agg(distinct s order by s desc) from t
select array[array[1]] -- refused

-- Null
select id from t where s not in (select s from u) or id = 9
select id from t where s not in (select s from u where s is not null) or id = 9
select id, n in (select m from u), n not in (select m from u where id < 0), n = any (select m from u where m > 5) from t
select id from t where not (n in (select m from u where m > 5))
select id from t where (id, s) not in (select id, s from u) -- refused
select id from t where (n, m) < (3, 4) -- refused
select id from t where n not in (1, 2, 3, 4) or n not in (5, 6, 7, 8)
select id from t where not (n in (1, 2, 3, 4) and n in (5, 6, 7, 8))
select id from t where n in (1, 2, 3, 4) and n not in (1, 5, 6, null)
select id from t where n in (m, id, 1, 2) and n in (3, 4, 5, 6)
select id from t where n in (1, 2, 3, 4) and n not in (1, 5, 6, 7) and n not in (2, 8, 9, 10)
select id, (n = 1 or n = 2) and (n = 3 or n = 4), n = 1 and n = 2, n = 1 and n <> 1, n = n, n <> n, b or not b, b and not b from t
select id, n * 0, 0 * x, n - n, n % 1, (n > 1 and n < 1), n >= 1 and n <= 1, case when b then true else false end, case when b then false end from t
select id from t where n is distinct from 1 and m > 3 or b
select id from t where b and not n is not distinct from m or id = 1 and s is distinct from 'a' and id < 9
select null, null = null, null::int + 1, null || 'a', coalesce(null, null), greatest(null, 1), nullif(1, 1), null is unknown, null in (1)

-- Sets, joins and names
select n from t except all select n from u -- refused
select n from t intersect all select n from u -- refused
select n from t except select n from u union select 100 intersect select 100 order by 1
select v / 2 from (select 1 as v union all select 2.0 union all select null) l
select n from t union select 0.5 order by n desc limit 3
select 1.0 intersect select 1.00
select at from t union all select '2026-01-01' union all select null
select s from t union select n from u -- invalid
select count(*) from (select * from (select id from t) a union all select * from (select x from u) b) l -- refused
(select id from t order by id limit 2) union all (select n from u order by id desc limit 1)
select count(*), max(n) from t union all select count(*), min(n) from u order by count
select n, t.id, u.id from t left join u using (n)
select n from t full join u using (n) -- refused
select * from (select id, n from t) a join (select n, s from u) b using (n) -- refused
select a.id, b.id from (select id, amount::numeric * 0 as k from t) a join (select id, 0.0 as k from u) b using (k)
select t.id, u.id from t left join u on t.n = u.n and t.b where u.id is null
select t.id, l.c from t, lateral (select count(*) as c from u where u.n = t.n) l
select n as m, m as n from t order by n, m
select -n as n from t order by n + 0, id
select id, n::text from t order by n, id
select id, amount::numeric as amount from t order by amount, id
select n % 2 as n, count(*) from t group by n
select n % 2 as k, count(*) from t group by k order by k
select s, sum(n) as n from t group by s having sum(n) > 10 order by sum(n) desc, s
select n, s from (select s, sum(n) as n from t group by s having sum(n) > 10) l
select date_trunc('day', at) as at, count(*) from t group by date_trunc('day', at) order by at
select at::date as at, count(*) from t group by at
select count, max from (select count(*), max(n) from t) l
select a, s from (select n, s from t) l(a)
select n, n, count(*), count(*) from t group by 1, 2
select amount::numeric * 0 as k, sum(n), sum(n::numeric), sum(n::float), sum(n::int) from t group by 1
select round(x::numeric, -2), count(*) from t group by round(x::numeric, -2) having round(x::numeric, -2) > 100 order by round(x::numeric, -2) desc
select s from t group by s order by avg(amount::numeric) desc, s
select distinct round(x::numeric, -2) from t order by round(x::numeric, -2)
select distinct on (1) n, id from t order by 1, id desc
select distinct on (ship->'kg') id from t order by ship->'kg', id
select n, grouping(n), count(*) from t group by rollup (n)
select count(*) from t where id < 0 group by rollup (n)
select count(*) from t where id < 0 group by 'a'::text
select 1 from t having count(*) > 0
select s, count(*) from t -- invalid
select (select n from u) from t -- invalid
select id, (select u.s from u where u.n = t.n order by u.id limit 1) from t -- refused
select id from t where exists (select 1 from u where u.n = t.n limit 1)
select id from t where exists (select count(*) from u where u.n = t.n) -- refused
select id from t where exists (select 1 from u where u.n = t.n offset 1) -- refused
select id from t where n in (select u.n from u where u.b = t.b order by u.id limit 1) -- refused
select id from t where 0 = (select count(*) from u where u.n = t.n)
select id, (select count(*) from u where u.n = t.n having count(*) > 1) from t
select id, (select string_agg(u.s, ',' order by u.id) from u where u.n = t.n) from t
select id, exists (select 1 from u where u.n = t.n) from t -- refused
select id, (select sum(t.n) from u limit 1) from t -- invalid
with recursive r(k) as (select 1 union all select k + 1 from r where k < 5) select sum(k) / 2 from r
with recursive r as (select 1.0 as k union all select k / 2 from r where k > 0.1) select k from r
with recursive r(k) as (select 1 union select (k + 1) % 3 from r) select k from r
with l as (select id from t order by id limit 5) select a.id, b.id from l a, l b where a.id = b.id + 1
select sum(g) / 4, max(g) from generate_series(1, 10) g
select k from generate_series(10, 1, -3) g(k)
select * from generate_series(1, 2) with ordinality -- refused
select * from generate_series(0.5, 2) -- refused
select id from t order by id limit null offset 58
select id from t order by id offset 2 rows fetch next row only
select id from t order by n fetch first 2 rows with ties -- refused

-- Windows
select id, sum(amount::numeric) over w, avg(x) over w, count(*) over w from t window w as (partition by b order by id rows 1 preceding)
select id, rank() over (order by closed - at), sum(n) over (partition by ship->'kg') from t
select n, sum(sum(x)) over (order by n), rank() over (order by avg(m) desc) from t group by n
select id, lag(amount::numeric, 1, 0) over (order by id), string_agg(s, '') over (order by id rows 1 preceding) from t
select id, count(*) over (order by x range between 1 preceding and current row) from t
select id from t order by row_number() over (order by x desc, id) limit 3
select count(*) over (order by at range interval '1 day' preceding) from t -- refused
select sum(n) over (w order by id) from t window w as (partition by b) -- refused
select mode() within group (order by n) from t -- refused

-- The order of a subquery
select * from (select id, x from t order by x desc, id) l limit 5
with l as (select id, x from t order by x desc, id) select id from l where id > 3 limit 5
select string_agg(s, ','), array_agg(id) from (select s, id from t order by id desc) l
select b, array_agg(id) from (select b, id from t order by x, id) l group by b
select id, row_number() over () from (select id from t order by x, id) l
select distinct on (b) b, id from (select b, id from t order by b, id desc) l

-- Correlated subqueries
select id from t where n in (select count(*) from u where u.n = t.m) -- refused
select id from t where n not in (select count(*) from u where u.n = t.m) -- refused
select id from t where exists (select 1 from u where u.n = t.n group by u.b having count(*) > 1)
select id from t where exists (select 1 from u where u.n > t.n group by u.b having count(*) > 3) -- refused
select id from t where n in (select rank() over (order by u.id) from u where u.b = t.b) -- refused
select id from t where exists (select 1 from u left join (select * from u where u.n = t.n) v on u.id = v.id where v.id is null) -- refused
select id from t where exists (select 1 from u join u v on u.id = v.n where v.m = t.n)
select id from t where exists (select 1 from u where u.n = t.n and exists (select 1 from u v where v.m = t.m)) -- refused
select id from t where exists (select 1 from u where u.n = t.n and exists (select 1 from u v where v.m = u.m))
select id from t where exists (select 1 from u where u.n = t.n or u.m = t.m) or b
select id from t where not exists (select 1 from u where t.b)
select id from t where n in (select distinct u.n from u where u.x > t.x)
select id from t where n in (select distinct on (u.b) u.n from u where u.m = t.m order by u.b, u.id) -- refused
select id from t where n in (select u.n + t.m from u) -- refused
select id from t where n in (select u.n from u where u.m = t.m union select 1) -- refused
select id from t where n not in (select u.n from u where u.x > t.x) -- refused
select id, (select max(u.x) from u where u.x < t.x) from t -- refused
select id, (select count(*) from u where u.n = t.n and t.b) from t -- refused
select id, (select count(*) + t.n from u where u.n = t.n) from t -- refused
select id, (select 1 from u where u.n = t.n group by u.n) from t -- refused
select id, (select count(*) from u where u.n = t.n group by u.n) from t
select id, (select max(c) from (select count(*) as c from u where u.n = t.n) l) from t -- refused
select id, (select count(*) from (select distinct u.b from u where u.n = t.n) l) from t -- refused
select id, (select count(*) from (select u.b from u where u.n = t.n limit 1) l) from t -- refused
select id, (select u.s from u where u.id = t.n) from t -- refused
select id, (select u.s from u where u.n = t.n limit 1) is null from t where id < 0 -- refused
select id, (select max(u.n) is null from u where u.n = t.n), (select concat(max(u.s), 'a') from u where u.n = t.n) from t
select t.id, l.id from t left join lateral (select id from u where u.n = t.n order by id limit 1) l on true -- refused
select t.id, l.c from t left join lateral (select count(*) as c from u where u.n = t.n) l on l.c < 2
select t.id, l.k from t left join lateral (select 1 as k from u where u.n = t.n) l on true
select t.id, l.k from t, lateral (select t.n + 1 as k) l -- refused
select n, (select count(*) from u where u.n = t.n) from t group by n
select n from t group by n having count(*) > (select count(*) from u where u.n = t.n)

-- Syntax and simplifications
select id, n=-1, n*-1, n<-1, n>=-2, n- -1, n/-2, n+-1, n<>-1 from t
select 2::bigint as k, max(n), '1'::bigint as l from t group by k, l
select id, not n = 1, n = 1 is true, not b is null, s || 'a' like 'a%', n between 1 and 3 and b, n + 1 & 2, - n::text::int from t
select id, n between 1 and 3 = b, b = n in (1, 2), b = s like 'a%', b = not b, n is null = b, s ~ 'a' = b from t
select id, at + interval '1 day' * 2, interval '1 hour' * n + at, at at time zone 'UTC' at time zone 'Asia/Tokyo', - interval '1 day' + at from t
select id from t where n between symmetric 3 and 1 -- refused
select id, x = 0, -x = 0, -x in (0, 1, 2, 3, 4), -x > 0, -x >= 0 from t
select id, n > 1 and n > 3, n > 1 or n <= 1, n = 1 and n > 0, case when null then 1 end, case n when null then 1 else 0 end, (n > 1) = true, (b and null) is null from t
select id, case when n > 1 then true when n > 0 then null else false end, case when b then null else true end, coalesce(b, n > 1), (b or n > 1) and b from t
select id from t where n > 1 and n >= 1 and n < 9 and n <= 9 and n = 5 and n = 5
select id from t where n = 1 and n = 2 or m > 3 and m > null
select id from t where n not in (1, 2, 3, 4) and n in (1, 2, 3, 4) or n in (5, 6, 7, 8) or n in (9, 10, 11, 0)
select t.id, u.id from t full join u on t.n = u.n where coalesce(t.b, true) and u.s is distinct from 'a'
select t.id, v.k from t left join (select n, 1 as k, coalesce(m, 0) as c from u) v on t.n = v.n where v.k is null or v.c = 0
select t.id, u.id from t left join u on t.n = u.n where concat(u.s, 'a') = 'a' or u.b is not true
select t.id, u.id from t left join u on false
select t.id, u.id from t join u on t.s is not distinct from u.s and t.n is not distinct from u.n
select count(*), count(null), count(1), count(distinct 1), sum(2), min(1), max('a'), count(distinct null::int) from t
select count(distinct n), sum(distinct n), avg(distinct n), max(distinct n), sum(m) from t
select b, count(distinct n), count(*) filter (where m > 3) from t group by b
select sum(n + 1), sum(n + 2), sum(n), sum(distinct n + 1) from t
select array_agg(n order by id), array_agg(n order by id desc), array_agg(m order by x, id) filter (where b) from t
select string_agg(s, ',' order by 1), string_agg(s, null order by id) from (select 'a' as s, id from t) l
select max(x) from t group by s order by 1 desc limit 3
select s, min(n) from t group by s order by 2 nulls first, 1 limit 4
select distinct n from t order by n desc limit 3
select id from (select id, row_number() over (partition by b order by id desc) as r from t) l where r <= 2
select id, sum(n) over (order by id rows between current row and 5 following), lead(n, 3) over (order by id) from t order by id limit 3
select id, count(*) over (), sum(n) over (order by id desc) from t order by id limit 3
select id, first_value(id) over (order by id), last_value(id) over (order by id desc), nth_value(id, 2) over (order by id desc) from t
select id, count(*) over (order by amount::numeric range between 100 preceding and current row) from t -- refused
select id, count(*) over (order by s range between current row and unbounded following), bool_or(b) over (order by id rows 1 preceding) from t
select id, nth_value(id, -1) over (order by id) from t -- invalid
select id, lag(id, null) over (order by id) from t -- refused
select b, n, count(*) from t group by b, rollup (n) having n is null
select n, count(*) from t group by grouping sets ((n), (n))
select b, n, count(*) from t group by distinct rollup (b, n), b -- refused
select from t
select t from t where id < 0 -- refused
select count(t.*), count(u.*) from t left join u on t.id = u.id -- refused
select 'a' as "X", 1 as x order by x
select id from t order by (1) desc limit 2
select n, count(*) from t group by (1)
select id from t order by +1, -id limit 2
select id from t order by id limit 1.5
values (1, 'a'), (2.5, null) order by 1 desc
select column1 from (values (1), (2)) l
select 1 where false union all select 2 limit 0
select date '2026-01-01' + time '10:00', time '23:00' + interval '2 hours' -- refused
select date_trunc('day', interval '1 day 3 hours') -- refused
select extract(timezone from at) from t -- refused
select to_char(interval '1 day', 'DD') -- refused
select substring('abc' from '2'), substr('abc', '2'), round('1.5'), abs('-1'), length('a') + '1'
select substring('abc' from 'a' for '#') -- refused
select 5 % 2.5, 5::smallint / 2::smallint, abs(1::smallint), 1::smallint + 1, sum(1::smallint)
select nullif(1, 2.0), nullif(1::bigint, 2), nullif(date '2026-01-01', now()), nullif(1.5, 1::float)
select pg_typeof(1) -- refused
select quote_ident('Abc'), quote_ident('select'), quote_ident('abc'), quote_ident('1a'), quote_ident('é'), quote_ident('a"b'), quote_ident('user')
select current_date::text = to_char(now(), 'YYYY-MM-DD'), user = current_user
select 1e22::float, 1e23::float, 5e-324::float, 9007199254740993::float, 0.3::float - 0.1::float, 1234567890123456.5::float::numeric
select 'Ⅷǅ' ~* 'ⅷ', 'K' ~* 'k', 'ſ' ~* 's', upper('ǆᾀ'), 'a]' ~ '[]a]+$', 'a-' ~ '[a-]', 'a{' ~ 'a{', 'ab' ~ 'a{1}b', '&' ~ '[a&&b]'
select interval '1 day' / 3, interval '1 mon' * 0.33, interval '-1 day 1 hour' * -1.5, interval '1 year' / 7

-- Windows in opposite orders
select id, string_agg(id::text, ',') over (order by id), row_number() over (order by id desc) from u
select id, row_number() over (order by id), array_agg(n) over (order by id desc), array_agg(s) over (order by id) from u
select id, array_agg(id) over (order by id rows between 2 preceding and 1 following) from (select id from u order by id desc) l
select id, string_agg(s, '') over (partition by b order by id), lag(id) over (partition by b order by id desc) from u
select id, array_agg(id) filter (where b) over (order by id rows between current row and unbounded following) from u order by id desc
select id, array_agg(id) over (order by id rows between 3 preceding and 2 preceding), rank() over (order by id desc) from u
select id, first_value(n) over w, last_value(n) over w, nth_value(n, 2) over w, lead(n, 2) over w, min(n) over w, sum(n) over w from (select id, n from u order by id desc) l window w as (order by id rows between 2 preceding and 1 following)
select id, nth_value(n, 3) over (order by id), nth_value(n, 2) over (order by id desc), ntile(3) over (order by id desc) from u
select array_agg(id order by id), string_agg(id::text, ',' order by id desc) from (select id from u order by id desc) l

-- Negative zero
select count(distinct round(x / 10000)), count(distinct x * 0), count(*) from t
select b, count(distinct x * 0) from t group by b
select cardinality(array_agg(distinct x * 0)), cardinality(array_agg(distinct x * 0 order by x * 0 desc)) from t
select count(*) from t group by x * 0
select count(*) from (select distinct x * 0, b from t) l
select id, rank() over (order by x * 0), count(*) over (partition by x * 0) from t
select id from t order by x * 0, id

-- Signs after operators
select id, n>-1, n<-1, n>=-1, n<=-1, n<>-1, n=-1, n>+1, n>=+1, n<>+1, n-+1, n*-1, n>-+1, n>+-1, tags->-1 from t
select id from t where n%-2 = 0 -- invalid

-- Decimal text and JSON need a cast
select max(amount) from t -- refused
select id from t where amount > '10' -- refused
select max(amount::text), min(amount::numeric), count(*) filter (where amount::text > '10') from t
select amount::text, count(*) from t group by amount order by amount::text
select amount::text, s::text, s from t order by 1, 2
select id from t where tags = '["a", "b"]' -- refused
select id from t where tags in ('[]', '["a"]') -- refused
select id from t where tags is distinct from '[ ]' -- refused
select id from t where tags = any(array['[ ]'::jsonb]) or tags = '[ "a" ]'::jsonb
select id, nullif(tags, '[ ]') from t -- refused
select id from t order by tags, id -- refused
select tags || '["z"]' from t -- refused
