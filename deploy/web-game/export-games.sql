-- Prints the web game's finished games for `ringrift import`, one JSON object per line, without
-- the players' names and IDs. Run it with: psql -XAtq
\set ON_ERROR_STOP on
\set FETCH_COUNT 100

SELECT jsonb_build_object(
    'boardType', state -> 'boardType',
    'rulesOptions', state -> 'rulesOptions',
    'winner', state -> 'winner',
    'players', (
        SELECT jsonb_agg(jsonb_build_object(
            'playerNumber', player -> 'playerNumber',
            'type', player -> 'type',
            'aiDifficulty', player -> 'aiDifficulty'
        ))
        FROM jsonb_array_elements(state -> 'players') AS player
    ),
    'moveHistory', state -> 'moveHistory'
)
-- The column holds either the object, or a JSON string that contains it.
FROM games, LATERAL (SELECT ("finalState" #>> '{}')::jsonb AS state OFFSET 0) AS parsed
WHERE state ? 'moveHistory';
